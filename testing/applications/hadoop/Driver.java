import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.yarn.api.records.ApplicationId;
import org.apache.hadoop.yarn.api.records.ContainerLaunchContext;
import org.apache.hadoop.yarn.api.records.Resource;
import org.apache.hadoop.yarn.client.api.YarnClient;
import org.apache.hadoop.yarn.conf.YarnConfiguration;

/** A client of HDFS and YARN. */
public class Driver {
    public static void main(String[] args) throws Exception {
        var commands = new Commands();
        Configuration.addDefaultResource("hdfs-site.xml");
        var config = new YarnConfiguration();
        var hdfs = FileSystem.get(config);
        var yarn = YarnClient.createYarnClient();
        yarn.init(config);
        yarn.start();
        commands.serve((command, argument) -> switch (command) {
            case "write" -> {
                try (var file = hdfs.create(new Path("/data/" + argument))) {
                    file.writeUTF(argument);
                }
                yield "written";
            }
            case "read" -> {
                var values = new StringBuilder();
                for (var status : hdfs.listStatus(new Path("/data"))) {
                    try (var file = hdfs.open(status.getPath())) {
                        values.append(file.readUTF()).append(' ');
                    }
                }
                yield values;
            }
            case "submit" -> {
                var application = yarn.createApplication().getApplicationSubmissionContext();
                application.setResource(Resource.newInstance(1024, 1));
                application.setAMContainerSpec(
                        ContainerLaunchContext.newInstance(Map.of(), Map.of(), List.of(argument), null, null, null));
                yield yarn.submitApplication(application);
            }
            case "state" -> {
                var report = yarn.getApplicationReport(ApplicationId.fromString(argument));
                int attempt = report.getCurrentApplicationAttemptId().getAttemptId();
                yield report.getYarnApplicationState() + " " + report.getFinalApplicationStatus() + " " + attempt;
            }
            default -> throw new IllegalArgumentException(command);
        });
    }
}
