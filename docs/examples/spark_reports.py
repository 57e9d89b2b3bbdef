"""The reports "Unique users per day" and "Request time" on Spark, as JSON; see docs/reference/scaling.md."""

import argparse
import json

from pyspark.sql import SparkSession

REPORTS = {
    "unique-users": """
        select date_trunc('day', timestamp) as day, count(distinct id) as users, count(id) as messages
        from (select timestamp, fields[:field] as id from messages where timestamp >= :start and timestamp < :end)
        group by 1
        having count(id) > 0
        order by 1
    """,
    "request-time": """
        select time, mean, sketch_quantile(sketch, 0.5) as p50, sketch_quantile(sketch, 0.95) as p95,
               sketch_quantile(sketch, 0.99) as p99, requests
        from (select date_trunc('hour', window_start) as time,
                     sum(sum * count / nullif(samples, 0)) / sum(count) as mean,
                     sketch_merge(sketch) as sketch, cast(round(sum(count)) as bigint) as requests
              from metrics
              where timestamp >= :start and timestamp < :end
                and kind = 'timer' and name like :timer and window_start is not null
              group by 1)
        order by 1
    """,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("warehouse", help="its URL, such as s3a://logs/metlog")
    parser.add_argument("start", help="the first day, such as 2026-01-01")
    parser.add_argument("end", help="the day after the last")
    parser.add_argument("--field", default="user", help="the message field that identifies a user")
    parser.add_argument("--timer", default="%", help="the timer's name, in which %% is a wildcard")
    parameters = vars(parser.parse_args())

    builder = SparkSession.builder.appName("metlog reports").enableHiveSupport()
    builder.config("spark.sql.session.timeZone", "UTC")
    builder.config("spark.sql.catalog.metlog", "org.apache.iceberg.spark.SparkCatalog")
    builder.config("spark.sql.catalog.metlog.type", "hadoop")
    builder.config("spark.sql.catalog.metlog.warehouse", parameters.pop("warehouse"))
    with builder.getOrCreate() as spark:
        spark.sql("CREATE TEMPORARY FUNCTION sketch_merge AS 'metlog.hive.SketchMerge'")
        spark.sql("CREATE TEMPORARY FUNCTION sketch_quantile AS 'metlog.hive.SketchQuantile'")
        spark.sql("USE metlog.iceberg")
        results = {name: spark.sql(sql, parameters).toJSON().collect() for name, sql in REPORTS.items()}
    print(json.dumps({name: [json.loads(row) for row in rows] for name, rows in results.items()}, indent=2))


if __name__ == "__main__":
    main()
