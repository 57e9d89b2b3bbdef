//! Encodes the scalar and aggregate functions of a plan, so that the server that receives the plan finds exactly the
//! same functions.
//!
//! A name is not enough. metlog's engine replaces some of DataFusion's functions with its own versions of the same
//! name, and creates other functions for a single query.
use super::{CONVERTER, Codec, decode_message, decode_schema, encode_schema};
use crate::packet::{pack, unpack};
use arrow::datatypes::{Field, Schema};
use bytes::Bytes;
use datafusion::common::{not_impl_datafusion_err, not_impl_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::{FunctionRegistry, SessionStateDefaults};
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};
use datafusion_proto::physical_plan::PhysicalProtoConverterExtension;
use metlog_engine::distribution::{SealedOutline, SealedParts, sound_groups, unlisted_functions, without_sound_groups};
use prost::Message;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Tells the receiver how to find or rebuild a scalar function.
#[derive(Serialize, Deserialize)]
enum Scalar {
    /// The function that SQL calls by this name.
    Listed,
    /// A function that only the optimiser or an operator puts into plans, by its index in [`unlisted_functions`].
    Unlisted(usize),
    /// An expression that the engine has sealed. A [`SealedBody`] follows.
    Sealed(SealedOutline),
}

/// Tells the receiver how to find or rebuild an aggregate function.
#[derive(Serialize, Deserialize)]
enum Aggregate {
    /// The function that SQL calls by this name.
    Listed,
    /// DataFusion's own function of this name.
    Default,
    /// A function that the engine has wrapped with [`sound_groups`], which disables DataFusion's shortcuts that give
    /// wrong results. The encoding of the wrapped function follows.
    SoundGroups,
}

/// The expression inside a sealed function, and the schema of the columns that the expression refers to.
#[derive(Message)]
struct SealedBody {
    #[prost(bytes = "vec", tag = "1")]
    columns: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    expression: Vec<u8>,
    /// A schema with one column, of the expression's type.
    #[prost(bytes = "vec", tag = "3")]
    returns: Vec<u8>,
}

impl Codec {
    pub(super) fn encode_function(&self, function: &ScalarUDF) -> Result<Bytes> {
        if self.context.udf(function.name()).is_ok_and(|listed| *listed == *function) {
            return Ok(pack(&Scalar::Listed, &[])?);
        }
        if let Some(parts) = SealedParts::from_function(function) {
            return self.encode_sealed(parts);
        }
        let place = unlisted_functions().iter().position(|unlisted| **unlisted == *function);
        Ok(pack(&Scalar::Unlisted(place.ok_or_else(|| unknown(function.name()))?), &[])?)
    }

    fn encode_sealed(&self, parts: SealedParts) -> Result<Bytes> {
        let body = SealedBody {
            columns: encode_schema(&parts.columns)?,
            expression: CONVERTER.physical_expr_to_proto(&parts.body, self)?.encode_to_vec(),
            returns: encode_schema(&Schema::new(vec![Field::new("", parts.returns, true)]))?,
        };
        let body = body.encode_to_vec();
        // Check that the receiver will get the same expression. Encoding drops some details, but the receiver restores
        // them when it seals the expression again. So compare only after both decoding and sealing.
        let received = SealedParts::from_function(&self.decode_sealed(parts.outline.clone(), &body)?);
        if !received.is_some_and(|received| super::comparison::is_same(&parts.body, &received.body)) {
            return not_impl_err!("{} would change on its way", parts.body);
        }
        Ok(pack(&Scalar::Sealed(parts.outline), &body)?)
    }

    pub(super) fn decode_function(&self, name: &str, bytes: &Bytes) -> Result<Arc<ScalarUDF>> {
        match unpack(bytes)? {
            (Scalar::Listed, _) => self.context.udf(name),
            (Scalar::Unlisted(place), _) => unlisted_functions().get(place).cloned().ok_or_else(|| unknown(name)),
            (Scalar::Sealed(outline), body) => Ok(Arc::new(self.decode_sealed(outline, &body)?)),
        }
    }

    fn decode_sealed(&self, outline: SealedOutline, bytes: &[u8]) -> Result<ScalarUDF> {
        let sealed: SealedBody = decode_message(bytes)?;
        let columns = Arc::new(decode_schema(&sealed.columns)?);
        let body = self.decode_expression(&sealed.expression, &columns, &CONVERTER)?;
        let returns = decode_schema(&sealed.returns)?.field_with_name("")?.data_type().clone();
        Ok(SealedParts { outline, columns, body, returns }.into_function())
    }

    pub(super) fn encode_aggregate(&self, function: &AggregateUDF) -> Result<Bytes> {
        if let Some(inner) = without_sound_groups(function) {
            return Ok(pack(&Aggregate::SoundGroups, &self.encode_aggregate(inner)?)?);
        }
        if self.context.udaf(function.name()).is_ok_and(|listed| *listed == *function) {
            return Ok(pack(&Aggregate::Listed, &[])?);
        }
        if *default_aggregate(function.name())? != *function {
            return Err(unknown(function.name()));
        }
        Ok(pack(&Aggregate::Default, &[])?)
    }

    pub(super) fn decode_aggregate(&self, name: &str, bytes: &Bytes) -> Result<Arc<AggregateUDF>> {
        match unpack(bytes)? {
            (Aggregate::Listed, _) => self.context.udaf(name),
            (Aggregate::Default, _) => default_aggregate(name),
            (Aggregate::SoundGroups, inner) => Ok(sound_groups(self.decode_aggregate(name, &inner)?)),
        }
    }
}

fn default_aggregate(name: &str) -> Result<Arc<AggregateUDF>> {
    let mut defaults = SessionStateDefaults::default_aggregate_functions().into_iter();
    defaults.find(|function| function.name() == name).ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> DataFusionError {
    not_impl_datafusion_err!("the function {name} has no encoding")
}
