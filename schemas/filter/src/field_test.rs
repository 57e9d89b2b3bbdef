//! Evaluates a [`FieldTest`], in memory and as SQL.
use crate::expression::{FieldTest, Literal, Test, Wanted};
use crate::short_name::{is_named, unnumbered};
use crate::units::{self, Unit};
use arrow::array::{Array, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::Float64Type;
use metlog_model::sql;
use std::borrow::Cow;

/// The SQL function that applies a [`FieldTest`] to a map: `field_matches(fields, 'route', '=', '/pay')`.
pub const BY_NAME: &str = "field_matches";

impl FieldTest {
    /// Returns the test for the values of the field with this key, or `None` if that field is not meant.
    pub(crate) fn of_key(&self, key: &str) -> Option<Cow<'_, Test>> {
        if let Wanted::Plain(test) = &self.wanted {
            return is_named(&self.name, key).then_some(Cow::Borrowed(test));
        }
        let (stem, unit) = units::split(unnumbered(key))?;
        (is_named(&self.name, stem) || is_named(&self.name, key)).then(|| self.in_unit(Some(unit)))?
    }

    /// Returns the test for values that are numbers of `unit`, or `None` if the bound cannot be converted to it.
    pub(crate) fn in_unit(&self, unit: Option<Unit>) -> Option<Cow<'_, Test>> {
        Some(match &self.wanted {
            Wanted::Plain(test) => Cow::Borrowed(test),
            Wanted::WithUnit(order) => Cow::Owned(Test::Order(*order, Literal::Number(unit?.read(&self.value)?))),
        })
    }

    /// True if the field with this key is among those that are tested.
    pub fn covers(&self, key: &str) -> bool {
        self.of_key(key).is_some()
    }

    /// True if the field is among those that are tested, and passes.
    pub fn passes(&self, key: &str, value: &str) -> bool {
        self.of_key(key).is_some_and(|test| test.passes(value))
    }

    /// True if a value's outcome follows from the value as a double.
    pub fn is_numeric(&self) -> bool {
        matches!(self.wanted, Wanted::WithUnit(_) | Wanted::Plain(Test::Order(_, Literal::Number(_))))
    }

    /// Returns whether each of these values of one key passes. They are texts, or doubles if the test
    /// [is numeric](FieldTest::is_numeric). Returns `None` for other values, and for a key that is not covered.
    pub fn outcomes(&self, key: &str, values: &dyn Array) -> Option<Vec<bool>> {
        let test = self.of_key(key)?;
        if let Some(texts) = values.as_string_opt::<i32>() {
            return Some(texts.iter().map(|text| text.is_some_and(|text| test.passes(text))).collect());
        }
        let numbers = values.as_primitive_opt::<Float64Type>().filter(|_| self.is_numeric())?;
        Some(numbers.iter().map(|number| number.is_some_and(|number| test.passes_double(number))).collect())
    }

    /// Returns, for each map, whether any field passes. Returns `None` unless the column has maps of texts.
    pub fn select(&self, maps: &dyn Array) -> Option<BooleanBuffer> {
        let maps = maps.as_map_opt()?;
        let keys = maps.keys().as_string_opt::<i32>()?;
        let values = maps.values().as_string_opt::<i32>()?;
        let passes = |at: usize| values.is_valid(at) && self.passes(keys.value(at), values.value(at));
        let ends = maps.value_offsets();
        let has_one = |row: usize| maps.is_valid(row) && (ends[row] as usize..ends[row + 1] as usize).any(passes);
        Some(BooleanBuffer::collect_bool(maps.len(), has_one))
    }

    /// Returns the condition on the column `map`, which is never null.
    pub(crate) fn sql(&self, map: &str) -> String {
        let arguments = [self.name.as_str(), self.operator.sign(), &self.value].map(sql::string);
        format!("{BY_NAME}({map}, {})", arguments.join(", "))
    }
}
