import java.io.File;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.MiniDFSCluster;

/** A name node and a data node on loopback. Arguments: a folder, which is formatted if it is new, and the name node's port. */
public class Hdfs {
    public static void main(String[] arguments) throws Exception {
        File folder = new File(arguments[0]).getAbsoluteFile();
        HdfsConfiguration settings = new HdfsConfiguration();
        settings.set("dfs.namenode.rpc-bind-host", "127.0.0.1");
        settings.set("dfs.heartbeat.interval", "1s");
        // A file that is being written when the process is killed must not keep the next one in safe mode.
        settings.set("dfs.namenode.safemode.threshold-pct", "0");
        new MiniDFSCluster.Builder(settings, folder)
            .format(!folder.exists())
            .nameNodePort(Integer.parseInt(arguments[1]))
            .build();
        Thread.currentThread().join();
    }
}
