//! The engines that statements can be generated for, and how to run the statements in each.

/// A query engine that statements can be generated for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// Hive before version 4, and anything else that reads Parquet with Hive's library.
    Hive,
    /// Hive 4 and later.
    Hive4,
    /// Spark SQL with its own Parquet reader.
    Spark,
    /// Trino.
    Trino,
    /// Amazon Athena.
    Athena,
    /// DuckDB.
    Duckdb,
    /// DataFusion, as in `datafusion-cli`.
    Datafusion,
}

impl Engine {
    /// All engines.
    pub const ALL: &[Engine] = &[
        Engine::Hive,
        Engine::Hive4,
        Engine::Spark,
        Engine::Trino,
        Engine::Athena,
        Engine::Duckdb,
        Engine::Datafusion,
    ];

    /// The engine's name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Engine::Hive => "hive",
            Engine::Hive4 => "hive4",
            Engine::Spark => "spark",
            Engine::Trino => "trino",
            Engine::Athena => "athena",
            Engine::Duckdb => "duckdb",
            Engine::Datafusion => "datafusion",
        }
    }

    /// Looks up an engine by name.
    pub fn from_name(name: &str) -> Option<Engine> {
        Engine::ALL.iter().copied().find(|engine| engine.name() == name)
    }

    /// True if the engine finds a store as Hadoop does, which differs from metlog's URLs for Azure.
    pub const fn has_hadoop_urls(self) -> bool {
        matches!(self, Engine::Hive | Engine::Hive4 | Engine::Spark | Engine::Trino)
    }

    /// The statements without which a session gives wrong results, or the tables get wrong types.
    pub(super) const fn settings(self) -> &'static str {
        match self {
            Engine::Hive4 => "SET hive.vectorized.execution.enabled=false;\n",
            Engine::Spark => "SET spark.sql.hive.filesourcePartitionFileCacheSize=0;\n",
            // A map with keys of the type `Utf8View` cannot be subscripted, and statistics would be collected from every
            // object of a table.
            Engine::Datafusion => {
                "SET datafusion.runtime.list_files_cache_limit = '0K';\n\
                 SET datafusion.execution.time_zone = 'UTC';\n\
                 SET datafusion.sql_parser.map_string_types_to_utf8view = false;\n\
                 SET datafusion.execution.collect_statistics = false;\n"
            }
            _ => "",
        }
    }

    /// The statements that undo those [settings](Engine::settings) that only the declarations need.
    pub(super) const fn ending(self) -> &'static str {
        match self {
            Engine::Datafusion => {
                "\nRESET datafusion.execution.time_zone;\n\
                 RESET datafusion.sql_parser.map_string_types_to_utf8view;\n\
                 RESET datafusion.execution.collect_statistics;\n"
            }
            _ => "",
        }
    }

    /// SQL comments that explain how to run the statements. The comments contain no semicolons, because some tools
    /// split a script at every semicolon.
    pub(super) const fn comment(self) -> &'static str {
        match self {
            Engine::Hive => {
                "-- Hive before version 4: `hive -f FILE`, or `beeline -f FILE`.\n\
                 -- Hive 2 cannot read zstd, and Hive 3 needs a native library for it: set \
                 sink.parquet.compression to snappy.\n\
                 -- Hive 2 reads only the objects that were written with that setting.\n\
                 -- The tables *_raw hold times as microseconds since 1970 UTC, the views turn them into \
                 timestamps,\n\
                 -- except inside lists, maps and structs.\n\
                 -- Run MSCK REPAIR TABLE again whenever there are new hours.\n"
            }
            Engine::Hive4 => {
                "-- Hive 4: `beeline -f FILE`.\n\
                 -- Run MSCK REPAIR TABLE again whenever there are new hours.\n\
                 -- Start HiveServer2 and its tasks with -Duser.timezone=UTC. Hive reads times in the zone of its JVM,\n\
                 -- which no SET changes, while dt and hour are in UTC.\n\
                 -- The vectorized reader misreads empty lists and maps. Turn it off in every session, or in \
                 hive-site.xml.\n"
            }
            Engine::Spark => {
                "-- Spark: `spark-sql -f FILE`. Times are shown in spark.sql.session.timeZone.\n\
                 -- Run ALTER TABLE ... RECOVER PARTITIONS again whenever there are new hours.\n\
                 -- A cached list of files would hide new rows, and fail after merging. Turn that cache off at the\n\
                 -- start of every session, or in spark-defaults.conf.\n"
            }
            Engine::Trino => {
                "-- Trino: `trino --catalog CATALOG --schema SCHEMA -f FILE`.\n\
                 -- The catalog needs connector.name=hive and hive.timestamp-precision=MICROSECONDS. Times are UTC.\n\
                 -- Call sync_partition_metadata again whenever there are new hours.\n"
            }
            Engine::Athena => {
                "-- Amazon Athena, for a warehouse on S3: run one statement at a time. These statements are untested.\n\
                 -- New hours are picked up automatically. Filter on dt, or Athena lists every hour of its range.\n\
                 -- Rows outside projection.dt.range, and those of the unknown partition, are not read.\n"
            }
            Engine::Duckdb => {
                "-- DuckDB: `duckdb FILE.db < THIS`, or `.read THIS`. New hours are picked up automatically.\n\
                 -- Filter on dt, a date, and on hour to open only those objects. An s3:// URL needs the httpfs \
                 extension.\n"
            }
            Engine::Datafusion => {
                "-- DataFusion 56 or later: `datafusion-cli -f THIS`. New hours are picked up automatically.\n\
                 -- Filter on dt and hour to open only those objects.\n\
                 -- A cached list of files would hide new rows, and fail after merging, so the first SET turns it off.\n"
            }
        }
    }
}
