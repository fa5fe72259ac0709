import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.ColumnFamilyDescriptorBuilder;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.client.Put;
import org.apache.hadoop.hbase.client.Scan;
import org.apache.hadoop.hbase.client.TableDescriptorBuilder;
import org.apache.hadoop.hbase.util.Bytes;

/** An HBase client. */
public class Driver {
    public static void main(String[] args) throws Exception {
        var commands = new Commands();
        var hbase = ConnectionFactory.createConnection(HBaseConfiguration.create());
        var admin = hbase.getAdmin();
        var name = TableName.valueOf("numbers");
        var table = hbase.getTable(name);
        byte[] family = Bytes.toBytes("f");
        commands.serve((command, argument) -> switch (command) {
            case "create" -> {
                var created = TableName.valueOf(argument);
                if (!admin.tableExists(created)) {
                    var columns = ColumnFamilyDescriptorBuilder.of(family);
                    admin.createTable(TableDescriptorBuilder.newBuilder(created).setColumnFamily(columns).build());
                }
                yield admin.isTableAvailable(created);
            }
            case "put" -> {
                table.put(new Put(Bytes.toBytes(argument)).addColumn(family, family, Bytes.toBytes(argument)));
                yield "stored";
            }
            case "scan" -> {
                var values = new StringBuilder();
                try (var rows = table.getScanner(new Scan())) {
                    rows.forEach(row -> values.append(Bytes.toString(row.value())).append(' '));
                }
                yield values;
            }
            case "master" -> admin.getMaster().getPort();
            case "host" -> hbase.getRegionLocator(name).getRegionLocation(family, true).getPort();
            default -> throw new IllegalArgumentException(command);
        });
    }
}
