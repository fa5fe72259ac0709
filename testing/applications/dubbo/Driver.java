import java.util.stream.Collectors;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.cluster.ClusterInvoker;

/** A provider if the argument is a port, and otherwise a consumer. The registry is set by system properties. */
public class Driver {
    public interface Doubler {
        String twice(int number);
    }

    public static void main(String[] args) throws Exception {
        var commands = new Commands();
        var application = new ApplicationConfig(args.length > 0 ? "provider" : "consumer");
        application.setQosEnable(false);
        var dubbo = DubboBootstrap.getInstance().application(application);
        if (args.length > 0) {
            var service = new ServiceConfig<Doubler>();
            service.setInterface(Doubler.class);
            service.setRef(number -> args[0] + " " + 2 * number);
            dubbo.protocol(new ProtocolConfig("dubbo", Integer.parseInt(args[0]))).service(service).start().await();
            return;
        }
        var reference = new ReferenceConfig<Doubler>();
        reference.setInterface(Doubler.class);
        reference.setCheck(false);
        reference.setTimeout(30_000);
        dubbo.reference(reference).start();
        commands.serve((command, argument) -> switch (command) {
            case "call" -> reference.get().twice(Integer.parseInt(argument));
            case "providers" -> ((ClusterInvoker<?>) reference.getInvoker()).getDirectory().getAllInvokers().stream()
                    .map(invoker -> String.valueOf(invoker.getUrl().getPort())).sorted()
                    .collect(Collectors.joining(","));
            default -> throw new IllegalArgumentException(command);
        });
    }
}
