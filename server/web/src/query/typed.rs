//! Deserializes a result's rows into structs whose fields are named after the columns.
use super::{ResultSet, ViewError};
use crate::cell::Cell;
use serde::de::value::{Error, MapDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};

impl ResultSet {
    /// Deserializes each row into a struct. A time becomes an `i64` in µs. Null becomes an empty `String` or a `u64` of
    /// 0, and any other nullable field must be an `Option`.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<Vec<T>, ViewError> {
        let parse = |cells: Vec<Cell>| {
            let names = self.schema.fields().iter().map(|field| field.name().as_str());
            T::deserialize(MapDeserializer::<_, Error>::new(names.zip(cells.into_iter().map(Value))))
        };
        let rows: Result<Vec<T>, Error> = self.iter().map(parse).collect();
        rows.map_err(|error| ViewError::new(format!("A query's result is not as expected: {error}")))
    }

    /// Returns each row's numbers in the named columns. Use this instead of `parse` when the user chooses the names.
    pub(crate) fn numbers(&self, names: &[String]) -> Vec<Vec<Option<f64>>> {
        let columns = Vec::from_iter(names.iter().map(|name| self.column(name)));
        self.iter().map(|row| columns.iter().map(|&at| row[at?].number()).collect()).collect()
    }

    /// Returns the values of the first column as text.
    pub(crate) fn texts(&self) -> Vec<String> {
        self.iter().filter_map(|row| row.first().map(Cell::text)).collect()
    }

    /// Returns the number in the first row and column, or `None` if there is no number.
    pub(crate) fn number(&self) -> Option<f64> {
        self.iter().next()?.first()?.number()
    }
}

struct Value(Cell);

impl IntoDeserializer<'_, Error> for Value {
    type Deserializer = Value;

    fn into_deserializer(self) -> Value {
        self
    }
}

impl<'de> Deserializer<'de> for Value {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Cell::Null => visitor.visit_none(),
            Cell::Number(digits, number) => match digits.parse() {
                Ok(whole) => visitor.visit_i64(whole),
                Err(_) => visitor.visit_f64(number),
            },
            Cell::Time(micros) => visitor.visit_i64(micros),
            Cell::Text(text) | Cell::Other(text) => visitor.visit_string(text),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0 == Cell::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.0.text())
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.0.count())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.0.text() == "true")
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}
