//! Encodes and decodes physical plans, so that other servers can run them. DataFusion's protobuf covers the built-in
//! operators and expressions, and the [`Codec`] adds metlog's.
//!
//! The protobuf silently drops some details, such as whether arithmetic fails on overflow. It also identifies functions
//! by name alone. Before a node is sent, it is therefore encoded and decoded as a trial, and [compared](comparison)
//! with the original. A node that comes back changed is not distributed.
mod comparison;
mod functions;
mod scan;

use crate::nodes::{Plan, empty_like, with_inputs};
use crate::packet::{pack, unpack};
use arrow::datatypes::Schema;
use bytes::Bytes;
use datafusion::common::{not_impl_datafusion_err, not_impl_err};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::logical_expr::{AggregateUDF, HigherOrderUDF, ScalarUDF};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr_common::physical_expr::proto_decode::PhysicalExprDecodeCtx;
use datafusion::physical_expr_common::physical_expr::proto_encode::PhysicalExprEncodeCtx;
use datafusion_distributed::{DistributedCodec, NetworkBoundaryExt};
use datafusion_proto::bytes::{
    physical_plan_from_bytes_with_proto_converter, physical_plan_to_bytes_with_proto_converter,
};
use datafusion_proto::physical_plan::{
    DeduplicatingProtoConverter, PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::PhysicalExprNode;
use metlog_engine::distribution::{Attempt, OwnExpression, StoredScan};
use prost::Message;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

type Expression = Arc<dyn PhysicalExpr>;

/// Makes an expression that two nodes shared before encoding a single object again after decoding. A sort or an
/// aggregate can share a dynamic filter with the scan below, and tightens that filter as it runs so that the scan skips
/// rows. With two separate copies, the scan would never see the updates.
const CONVERTER: DeduplicatingProtoConverter = DeduplicatingProtoConverter {};

/// The kinds of nodes that DataFusion cannot encode itself.
#[derive(Serialize, Deserialize)]
enum OwnNode {
    Scan,
    /// A node of `datafusion-distributed` that moves rows between servers.
    NetworkBoundary,
}

/// Encodes and decodes the plans of one attempt (one run of a query).
pub(crate) struct Codec {
    attempt: Arc<Attempt>,
    context: TaskContext,
}

impl Codec {
    pub(crate) fn new(attempt: Arc<Attempt>) -> Codec {
        Codec { context: attempt.decoding_context(), attempt }
    }

    pub(crate) fn encode(&self, plan: Plan) -> Result<Bytes> {
        physical_plan_to_bytes_with_proto_converter(plan, self, &CONVERTER)
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<Plan> {
        physical_plan_from_bytes_with_proto_converter(bytes, &self.context, self, &CONVERTER)
    }

    /// Returns true if the node survives encoding unchanged. The check leaves out the node's inputs, and a scan's list
    /// of files.
    pub(crate) fn can_send(&self, node: &Plan) -> bool {
        self.check(node).is_ok()
    }

    fn check(&self, node: &Plan) -> Result<()> {
        let sent = match StoredScan::from_plan(node) {
            Some(scan) => scan.share(&[]),
            None => with_inputs(node, node.children().into_iter().map(empty_like).collect())?,
        };
        let received = self.decode(&self.encode(Arc::clone(&sent))?)?;
        // The expressions of a scan were already compared while the scan was encoded.
        let has_same_expressions =
            StoredScan::from_plan(node).is_some() || comparison::has_same_expressions(&sent, &received)?;
        if !has_same_expressions || sent.schema() != received.schema() || sent.fetch() != received.fetch() {
            return not_impl_err!("{} would change on its way", node.name());
        }
        Ok(())
    }

    /// Encodes an expression over the columns of `schema`. Fails if decoding would give a different expression.
    fn encode_expression(&self, expression: &Expression, schema: &Schema) -> Result<Vec<u8>> {
        let bytes = CONVERTER.physical_expr_to_proto(expression, self)?.encode_to_vec();
        if !comparison::is_same(expression, &self.decode_expression(&bytes, schema, &CONVERTER)?) {
            return not_impl_err!("{expression} would change on its way");
        }
        Ok(bytes)
    }

    fn decode_expression(
        &self,
        bytes: &[u8],
        schema: &Schema,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Expression> {
        let context = PhysicalPlanDecodeContext::new(&self.context, self);
        converter.proto_to_physical_expr(&decode_message::<PhysicalExprNode>(bytes)?, schema, &context)
    }
}

fn decode_message<M: Message + Default>(bytes: &[u8]) -> Result<M> {
    M::decode(bytes).map_err(|error| not_impl_datafusion_err!("a plan cannot be decoded: {error}"))
}

fn encode_schema(schema: &Schema) -> Result<Vec<u8>> {
    Ok(datafusion_proto::protobuf::Schema::try_from(schema)?.encode_to_vec())
}

fn decode_schema(bytes: &[u8]) -> Result<Schema> {
    Ok(Schema::try_from(&decode_message::<datafusion_proto::protobuf::Schema>(bytes)?)?)
}

impl fmt::Debug for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Codec")
    }
}

impl PhysicalExtensionCodec for Codec {
    fn try_encode(&self, node: Plan, out: &mut Vec<u8>, converter: &dyn PhysicalProtoConverterExtension) -> Result<()> {
        if let Some(scan) = StoredScan::from_plan(&node) {
            out.extend_from_slice(&pack(&OwnNode::Scan, &self.encode_scan(scan)?)?);
            return Ok(());
        }
        if !node.is_network_boundary() {
            return not_impl_err!("{} runs only where it was planned", node.name());
        }
        out.extend_from_slice(&pack(&OwnNode::NetworkBoundary, &[])?);
        DistributedCodec.try_encode(node, out, converter)
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Plan],
        context: &TaskContext,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Plan> {
        match unpack(&Bytes::copy_from_slice(bytes))? {
            (OwnNode::Scan, body) => self.decode_scan(&body, converter),
            (OwnNode::NetworkBoundary, body) => DistributedCodec.try_decode(&body, inputs, context, converter),
        }
    }

    fn try_encode_expr(&self, node: &Expression, out: &mut Vec<u8>, _: &PhysicalExprEncodeCtx<'_>) -> Result<()> {
        let Some(own) = OwnExpression::from_expression(node) else { return not_impl_err!("{node} has no encoding") };
        out.extend_from_slice(&pack(&own, &[])?);
        Ok(())
    }

    fn try_decode_expr(
        &self,
        bytes: &[u8],
        inputs: &[Expression],
        _: &PhysicalExprDecodeCtx<'_>,
    ) -> Result<Expression> {
        unpack::<OwnExpression>(&Bytes::copy_from_slice(bytes))?.0.with_operands(inputs)
    }

    fn try_encode_udf(&self, function: &ScalarUDF, out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(&self.encode_function(function)?);
        Ok(())
    }

    fn try_decode_udf(&self, name: &str, bytes: &[u8]) -> Result<Arc<ScalarUDF>> {
        self.decode_function(name, &Bytes::copy_from_slice(bytes))
    }

    fn try_encode_udaf(&self, function: &AggregateUDF, out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(&self.encode_aggregate(function)?);
        Ok(())
    }

    fn try_decode_udaf(&self, name: &str, bytes: &[u8]) -> Result<Arc<AggregateUDF>> {
        self.decode_aggregate(name, &Bytes::copy_from_slice(bytes))
    }

    fn try_encode_higher_order_function(&self, function: &HigherOrderUDF, _: &mut Vec<u8>) -> Result<()> {
        match self.context.higher_order_functions().get(function.name()) {
            Some(listed) if **listed == *function => Ok(()),
            _ => not_impl_err!("the function {} has no encoding", function.name()),
        }
    }
}
