// Payments BROKERS TOPIC WINDOW: computes the ten aggregates of docs/examples/fraud.yaml over one window, up to the end of the topic.
// State is on the heap, there are no checkpoints, and results are discarded: all of that favours Flink.

import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

public class Payments {
    public static void main(String[] arguments) throws Exception {
        var tables = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
        tables.getConfig().set("parallelism.default", "1").set("table.local-time-zone", "UTC").set("pipeline.object-reuse", "true");
        tables.executeSql("""
            CREATE TABLE records (
              `metadata` ROW<`timestamp` TIMESTAMP_LTZ(3)>,
              payload ROW<user_id STRING, event_type STRING, properties ROW<amount DECIMAL(18, 2)>>,
              ts AS `metadata`.`timestamp`,
              WATERMARK FOR ts AS ts - INTERVAL '1' MINUTE
            ) WITH (
              'connector' = 'kafka', 'properties.bootstrap.servers' = '%s', 'topic' = '%s', 'format' = 'json',
              'json.timestamp-format.standard' = 'ISO-8601', 'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset'
            )""".formatted(arguments[0], arguments[1]));
        tables.executeSql("""
            CREATE VIEW payments AS SELECT payload.user_id AS user_id, ts, payload.properties.amount AS amount,
              CASE WHEN payload.event_type = 'purchase' THEN payload.properties.amount END AS spend FROM records""");
        tables.executeSql("""
            CREATE TABLE discarded (user_id STRING, events BIGINT, a1 DOUBLE, a2 DOUBLE, a3 DOUBLE, a4 DOUBLE,
              purchases BIGINT, s1 DOUBLE, s2 DOUBLE, s3 DOUBLE, s4 DOUBLE) WITH ('connector' = 'blackhole')""");
        tables.executeSql("""
            INSERT INTO discarded SELECT user_id, COUNT(*), SUM(amount), AVG(amount), MIN(amount), MAX(amount),
              COUNT(spend), SUM(spend), AVG(spend), MIN(spend), MAX(spend)
            FROM TABLE(%s) GROUP BY user_id, window_start, window_end""".formatted(arguments[2])).await();
    }
}
