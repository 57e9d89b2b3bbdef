//! Answers `GetSqlInfo`, the call of Flight SQL that lists the server's capabilities by numeric code.
//!
//! Database drivers look up codes without checking that the server has sent them, so every code of the protocol gets a
//! value. Flags are booleans, sets are 32-bit masks, and lengths are 64-bit numbers in which 0 means no limit.
use super::broken;
use arrow_flight::sql::SqlInfo;
use arrow_flight::sql::metadata::{SqlInfoData, SqlInfoDataBuilder};
use metlog_engine::Pool;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use tonic::Status;

/// The Arrow columnar format version.
const ARROW_FORMAT: &str = "1.5";

/// The flags that are reported as true.
const TRUE: [SqlInfo; 17] = [
    SqlInfo::FlightSqlServerReadOnly,
    SqlInfo::FlightSqlServerSql,
    SqlInfo::FlightSqlServerCancel,
    SqlInfo::SqlAllTablesAreSelectable,
    SqlInfo::SqlSupportsColumnAliasing,
    SqlInfo::SqlNullPlusNullIsNull,
    SqlInfo::SqlSupportsTableCorrelationNames,
    SqlInfo::SqlSupportsExpressionsInOrderBy,
    SqlInfo::SqlSupportsOrderByUnrelated,
    SqlInfo::SqlSupportsLikeEscapeClause,
    SqlInfo::SqlSupportsNonNullableColumns,
    SqlInfo::SqlCatalogAtStart,
    SqlInfo::SqlCorrelatedSubqueriesSupported,
    SqlInfo::SqlDataDefinitionsInTransactionsIgnored,
    SqlInfo::SqlMaxRowSizeIncludesBlobs,
    SqlInfo::SqlSupportedConcurrenciesForResultSetForwardOnly,
    SqlInfo::SqlSupportedConcurrenciesForResultSetUnspecified,
];

/// The flags that are reported as false.
const FALSE: [SqlInfo; 17] = [
    SqlInfo::FlightSqlServerSubstrait,
    SqlInfo::FlightSqlServerBulkIngestion,
    SqlInfo::FlightSqlServerIngestTransactionsSupported,
    SqlInfo::SqlDdlCatalog,
    SqlInfo::SqlDdlSchema,
    SqlInfo::SqlDdlTable,
    SqlInfo::SqlSupportsDifferentTableCorrelationNames,
    SqlInfo::SqlSupportsIntegrityEnhancementFacility,
    SqlInfo::SqlSelectForUpdateSupported,
    SqlInfo::SqlStoredProceduresSupported,
    SqlInfo::SqlTransactionsSupported,
    SqlInfo::SqlDataDefinitionCausesTransactionCommit,
    SqlInfo::SqlBatchUpdatesSupported,
    SqlInfo::SqlSavepointsSupported,
    SqlInfo::SqlNamedParametersSupported,
    SqlInfo::SqlLocatorsUpdateCopy,
    SqlInfo::SqlStoredFunctionsUsingCallSyntaxSupported,
];

/// Limits that the server does not impose. Each is reported as 0.
const UNLIMITED: [SqlInfo; 18] = [
    SqlInfo::SqlMaxBinaryLiteralLength,
    SqlInfo::SqlMaxCharLiteralLength,
    SqlInfo::SqlMaxColumnNameLength,
    SqlInfo::SqlMaxColumnsInGroupBy,
    SqlInfo::SqlMaxColumnsInIndex,
    SqlInfo::SqlMaxColumnsInOrderBy,
    SqlInfo::SqlMaxColumnsInSelect,
    SqlInfo::SqlMaxColumnsInTable,
    SqlInfo::SqlMaxConnections,
    SqlInfo::SqlMaxCursorNameLength,
    SqlInfo::SqlMaxIndexLength,
    SqlInfo::SqlMaxProcedureNameLength,
    SqlInfo::SqlMaxCatalogNameLength,
    SqlInfo::SqlDbSchemaNameLength,
    SqlInfo::SqlMaxRowSize,
    SqlInfo::SqlMaxStatements,
    SqlInfo::SqlMaxTableNameLength,
    SqlInfo::SqlMaxTablesInSelect,
];

const TEXTS: [(SqlInfo, &str); 8] = [
    (SqlInfo::FlightSqlServerName, "metlog"),
    (SqlInfo::FlightSqlServerVersion, env!("CARGO_PKG_VERSION")),
    (SqlInfo::FlightSqlServerArrowVersion, ARROW_FORMAT),
    (SqlInfo::SqlIdentifierQuoteChar, "\""),
    (SqlInfo::SqlSearchStringEscape, "\\"),
    (SqlInfo::SqlSchemaTerm, "schema"),
    (SqlInfo::SqlProcedureTerm, "procedure"),
    (SqlInfo::SqlCatalogTerm, "catalog"),
];

/// The codes whose value is an enum or a bit mask. The values are the protocol's own numbers.
const NUMBERS: [(SqlInfo, i32); 18] = [
    // Transactions are not supported.
    (SqlInfo::FlightSqlServerTransaction, 0),
    (SqlInfo::FlightSqlServerTransactionTimeout, 0),
    // Unquoted identifiers are folded to lower case (3). Quoted ones are kept as written. The protocol has no value for
    // that, so it is reported as unknown (0).
    (SqlInfo::SqlIdentifierCase, 3),
    (SqlInfo::SqlQuotedIdentifierCase, 0),
    // Nulls sort as if they were greater than all other values.
    (SqlInfo::SqlNullOrdering, 0),
    // `GROUP BY` accepts both selected and unselected columns.
    (SqlInfo::SqlSupportedGroupBy, 0b11),
    // ODBC's minimum and core grammars are supported.
    (SqlInfo::SqlSupportedGrammar, 0b11),
    // SQL-92 is supported at its entry level.
    (SqlInfo::SqlAnsi92SupportedLevel, 0b1),
    (SqlInfo::SqlOuterJoinsSupportLevel, 0b110),
    (SqlInfo::SqlSchemasSupportedActions, 0),
    (SqlInfo::SqlCatalogsSupportedActions, 0),
    (SqlInfo::SqlSupportedPositionedCommands, 0),
    // Subqueries are allowed in comparisons, `EXISTS`, `IN`, and with `ANY` or `ALL`.
    (SqlInfo::SqlSupportedSubqueries, 0b1111),
    // Both `UNION` and `UNION ALL` are supported.
    (SqlInfo::SqlSupportedUnions, 0b11),
    (SqlInfo::SqlSupportedTransactionsIsolationLevels, 0b1),
    // Result sets are forward-only.
    (SqlInfo::SqlSupportedResultSetTypes, 0b10),
    (SqlInfo::SqlSupportedConcurrenciesForResultSetScrollSensitive, 0),
    (SqlInfo::SqlSupportedConcurrenciesForResultSetScrollInsensitive, 0),
];

/// Keywords beyond SQL:2003 that must be quoted to serve as table or column names.
const KEYWORDS: [&str; 6] = ["EXPLAIN", "ILIKE", "LIMIT", "OFFSET", "QUALIFY", "SHOW"];
const NUMERIC: [&str; 10] = ["abs", "ceil", "exp", "floor", "ln", "log10", "power", "round", "sqrt", "trunc"];
const STRINGS: [&str; 10] =
    ["concat", "left", "length", "lower", "ltrim", "replace", "right", "rtrim", "substr", "upper"];
const SYSTEM: [&str; 2] = ["coalesce", "nullif"];
const TIMES: [&str; 5] = ["date_bin", "date_part", "date_trunc", "now", "to_timestamp"];

/// Returns the values of all codes, which are built on the first call.
pub(super) fn data(pool: &Pool) -> Result<&'static SqlInfoData, Status> {
    static DATA: OnceLock<SqlInfoData> = OnceLock::new();
    if let Some(data) = DATA.get() {
        return Ok(data);
    }
    let timeout = i32::try_from(pool.config().query.time_max.as_millis()).unwrap_or(i32::MAX);
    let data = build(timeout).map_err(broken)?;
    Ok(DATA.get_or_init(|| data))
}

fn build(timeout_milliseconds: i32) -> arrow_flight::error::Result<SqlInfoData> {
    let mut builder = SqlInfoDataBuilder::new();
    TRUE.into_iter().for_each(|code| builder.append(code, true));
    FALSE.into_iter().for_each(|code| builder.append(code, false));
    UNLIMITED.into_iter().for_each(|code| builder.append(code, 0_i64));
    TEXTS.into_iter().for_each(|(code, text)| builder.append(code, text));
    NUMBERS.into_iter().for_each(|(code, number)| builder.append(code, number));
    builder.append(SqlInfo::FlightSqlServerSubstraitMinVersion, "");
    builder.append(SqlInfo::FlightSqlServerSubstraitMaxVersion, "");
    builder.append(SqlInfo::FlightSqlServerStatementTimeout, timeout_milliseconds);
    builder.append(SqlInfo::SqlExtraNameCharacters, "");
    builder.append(SqlInfo::SqlMaxStatementLength, metlog_engine::SQL_BYTES_MAX as i64);
    builder.append(SqlInfo::SqlMaxUsernameLength, 0_i64);
    // 0 means no transactions. This is the only enum that the JDBC driver reads as 64 bits.
    builder.append(SqlInfo::SqlDefaultTransactionIsolation, 0_i64);
    builder.append(SqlInfo::SqlSupportsConvert, BTreeMap::<i32, Vec<i32>>::new());
    builder.append(SqlInfo::SqlKeywords, &KEYWORDS[..]);
    builder.append(SqlInfo::SqlNumericFunctions, &NUMERIC[..]);
    builder.append(SqlInfo::SqlStringFunctions, &STRINGS[..]);
    builder.append(SqlInfo::SqlSystemFunctions, &SYSTEM[..]);
    builder.append(SqlInfo::SqlDatetimeFunctions, &TIMES[..]);
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantees: no driver finds a code missing.
    #[test]
    fn every_code_of_the_protocol_is_there() {
        let data = build(30_000).unwrap();
        let known = (0..=11).chain(100..=101).chain(500..=576);
        for code in known {
            assert!(SqlInfo::try_from(code).is_ok(), "{code} is none");
            let batch = data.record_batch([code as u32]).unwrap();
            assert_eq!(batch.num_rows(), 1, "{:?} is missing", SqlInfo::try_from(code));
        }
        assert!(SqlInfo::try_from(577).is_err(), "a new code");
        assert_eq!(data.record_batch([]).unwrap().num_rows(), 91, "all of them where none is named");
    }
}
