//! Says who the *user* of a row is: the value of the first of [`USER_KEYS`] that the row has, and that is not empty.
use metlog_model::sql::string;

/// The fields that identify a user, the likeliest first.
pub const USER_KEYS: [&str; 8] = ["user", "user_id", "userid", "userId", "user.id", "enduser.id", "uid", "username"];

/// Returns the SQL for the user of a row whose fields are in the column `map`. It is null if there is none.
pub(crate) fn sql(map: &str) -> String {
    format!("coalesce({})", USER_KEYS.map(|key| in_field_sql(map, key)).join(", "))
}

/// Returns the SQL for the user that one field names.
pub fn in_field_sql(map: &str, key: &str) -> String {
    format!("nullif({map}[{}], '')", string(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::SHIPPED;

    /// The report spells the SQL out, because people copy it.
    #[test]
    fn the_built_in_report_has_the_same_users() {
        let (_, text) = SHIPPED.into_iter().find(|(name, _)| *name == "unique-users").unwrap();
        let in_one_line = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(in_one_line.contains(&sql("fields")), "the report must have {}", sql("fields"));
    }
}
