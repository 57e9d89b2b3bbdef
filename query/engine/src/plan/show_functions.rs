//! Rewrites `SHOW FUNCTIONS` as a query. DataFusion's own query leaves out each function for which it cannot make up a
//! call, such as one that takes a map or needs a constant.
use super::dialect;
use crate::error::Error;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{ShowStatementFilter, Statement as Sql};
use metlog_model::sql::string;

/// A row for each form of each function. The types are null where DataFusion does not know them.
const FUNCTIONS: &str = "
    select distinct routine_name as function_name, routines.data_type as return_type, parameters, parameter_types,
           function_type, description, syntax_example
    from information_schema.routines
    left join (select specific_name as name, max(data_type) filter (where parameter_mode = 'OUT') as gives,
                      array_agg(parameter_name order by ordinal_position) filter (where parameter_mode = 'IN') as parameters,
                      array_agg(data_type order by ordinal_position) filter (where parameter_mode = 'IN') as parameter_types
               from information_schema.parameters group by specific_name, rid) forms
      on forms.name = routine_name and forms.gives = routines.data_type";

/// Replaces the statement if it is `SHOW FUNCTIONS`, with or without `LIKE`.
pub(super) fn rewrite(statement: &mut Sql) -> Result<(), Error> {
    let pattern = match &*statement {
        Sql::ShowFunctions { filter: None } => "%",
        Sql::ShowFunctions { filter: Some(ShowStatementFilter::Like(pattern)) } => pattern.as_str(),
        _ => return Ok(()),
    };

    let query = format!("{FUNCTIONS} where routine_name like {} order by function_name", string(pattern));
    if let Statement::Statement(query) = dialect::statement(&query)? {
        *statement = *query;
    }
    Ok(())
}
