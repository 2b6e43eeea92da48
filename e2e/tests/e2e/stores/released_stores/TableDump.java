import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import org.apache.hadoop.hbase.CellUtil;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.*;

/**
 * Dumps or restores a table with the Java client of HBase. The arguments are `SERVERS dump TABLE` or `SERVERS restore FILE`.
 *
 * A dump has the lines `table DESCRIPTOR`, `split ROW` and `cell ROW FAMILY QUALIFIER TIMESTAMP VALUE`.
 * All fields except the family and the timestamp are hexadecimal.
 */
class TableDump {
    static final HexFormat HEX = HexFormat.of();

    public static void main(String[] arguments) throws Exception {
        var config = HBaseConfiguration.create();
        config.set("hbase.client.registry.impl", "org.apache.hadoop.hbase.client.RpcConnectionRegistry");
        config.set("hbase.client.bootstrap.servers", arguments[0]);
        try (var connection = ConnectionFactory.createConnection(config)) {
            switch (arguments[1]) {
                case "dump" -> dump(connection.getTable(TableName.valueOf(arguments[2])));
                case "restore" -> restore(connection, Path.of(arguments[2]));
                default -> throw new IllegalArgumentException("unknown action: " + arguments[1]);
            }
        }
    }

    static void dump(Table table) throws Exception {
        System.out.println("table " + HEX.formatHex(TableDescriptorBuilder.toByteArray(table.getDescriptor())));
        for (var row : table.getRegionLocator().getStartKeys()) {
            if (row.length > 0) System.out.println("split " + HEX.formatHex(row));
        }
        for (var row : table.getScanner(new Scan().readAllVersions())) {
            for (var cell : row.rawCells()) {
                System.out.println(String.join(" ", "cell", HEX.formatHex(row.getRow()),
                    new String(CellUtil.cloneFamily(cell)), HEX.formatHex(CellUtil.cloneQualifier(cell)),
                    Long.toString(cell.getTimestamp()), HEX.formatHex(CellUtil.cloneValue(cell))));
            }
        }
    }

    static void restore(Connection connection, Path file) throws Exception {
        TableDescriptor descriptor = null;
        var splits = new ArrayList<byte[]>();
        var puts = new ArrayList<Put>();
        for (var line : Files.readAllLines(file)) {
            var fields = line.split(" ", -1);
            var first = HEX.parseHex(fields[1]);
            switch (fields[0]) {
                case "table" -> descriptor = TableDescriptorBuilder.parseFrom(first);
                case "split" -> splits.add(first);
                case "cell" -> puts.add(new Put(first).addColumn(
                    fields[2].getBytes(), HEX.parseHex(fields[3]), Long.parseLong(fields[4]), HEX.parseHex(fields[5])));
                default -> throw new IllegalArgumentException("unknown line: " + line);
            }
        }
        connection.getAdmin().createTable(descriptor, splits.toArray(byte[][]::new));
        connection.getTable(descriptor.getTableName()).put(puts);
    }
}
