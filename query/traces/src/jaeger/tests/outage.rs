//! Tests that no endpoint of Jaeger or Zipkin presents a partial read as complete.
use super::super::grpc_messages::GetTraceRequest;
use super::*;
use crate::trace::SpanSource;
use crate::{Batches, Error};
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_engine::output::PARTIAL;
use std::sync::atomic::{AtomicUsize, Ordering};

const REASON: &str = "the store is down";

/// A span source that marks exactly one read as partial.
struct Failing {
    rows: Arc<dyn SpanSource>,
    /// The number of reads that still succeed before the partial one.
    good_reads: AtomicUsize,
}

impl SpanSource for Failing {
    fn rows(&self, sql: String, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
        let partial = (self.good_reads.fetch_sub(1, Ordering::Relaxed) == 0).then(|| REASON.to_owned());
        async move { Ok(Batches { partial, ..self.rows.rows(sql, permissions).await? }) }.boxed()
    }
}

async fn failing() -> (Arc<Failing>, Server) {
    // Use four services, because the Zipkin API lets browsers cache names only if there are more than three.
    let spans = [(1, "shop"), (2, "bank"), (3, "cron"), (4, "mail")].map(|(id, name)| span(1, id, id - 1, name, id, 9));
    let source = Arc::new(Failing { rows: rows::engine(&spans).await, good_reads: 0.into() });
    let router = super::super::over(source.clone()).merge(crate::zipkin::over(source.clone()));
    (source, Server(router.layer(axum::Extension(Permissions::everything()))))
}

#[tokio::test]
async fn marks_or_rejects_a_response_whichever_read_is_partial() {
    let (source, server) = failing().await;
    let end = T / MS + 1_000;
    let id = "0000000000000001";
    let v3 = "query.startTimeMin=2026-03-04T04:00:00Z&query.startTimeMax=2026-03-04T05:01:00Z";
    for (path, status) in [
        ("/api/services".to_owned(), 200),
        ("/api/operations?service=shop".to_owned(), 200),
        ("/api/services/shop/operations".to_owned(), 200),
        (format!("/api/traces/{id}"), 200),
        (format!("/api/traces?service=shop&start={}&end={end}000", T / 1_000), 200),
        (format!("/api/dependencies?endTs={end}"), 200),
        ("/api/traces/99".to_owned(), 503),
        ("/api/deep-dependencies?service=shop".to_owned(), 503),
        (format!("/api/metrics/calls?service=shop&endTs={end}"), 503),
        ("/api/v3/services".to_owned(), 200),
        ("/api/v3/operations?service=shop".to_owned(), 200),
        (format!("/api/v3/traces/{id}"), 503),
        (format!("/api/v3/traces?{v3}"), 503),
        (format!("/api/v3/trace-summaries?{v3}"), 503),
        ("/api/v2/services".to_owned(), 200),
        ("/api/v2/spans?serviceName=shop".to_owned(), 200),
        ("/api/v2/remoteServices?serviceName=shop".to_owned(), 200),
        ("/api/v2/autocompleteKeys".to_owned(), 200),
        ("/api/v2/autocompleteValues?key=k".to_owned(), 200),
        (format!("/api/v2/trace/{id}"), 503),
        (format!("/api/v2/traceMany?traceIds={id},02"), 503),
        (format!("/api/v2/traces?endTs={end}&lookback=60000"), 503),
        (format!("/api/v2/dependencies?endTs={end}"), 503),
    ] {
        for good_reads in 0.. {
            source.good_reads.store(good_reads, Ordering::Relaxed);
            let response = server.0.clone().oneshot(Request::get(&path).body(Body::empty()).unwrap()).await.unwrap();
            let (parts, body) = response.into_parts();
            let body = String::from_utf8(axum::body::to_bytes(body, usize::MAX).await.unwrap().to_vec()).unwrap();
            let was_complete = source.good_reads.load(Ordering::Relaxed) <= good_reads;
            if was_complete {
                assert!(
                    good_reads > 0 && parts.status != 503 && !parts.headers.contains_key(PARTIAL),
                    "{path}: {body}"
                );
                break;
            }
            assert_eq!(parts.status, status, "{path}, read {good_reads}: {body}");
            if status == 200 {
                assert_eq!(parts.headers[PARTIAL], REASON, "{path}");
                assert_eq!(Vec::from_iter(parts.headers.get_all(header::CACHE_CONTROL)), ["no-store"], "{path}");
            }
            assert_eq!(body.contains(REASON), status == 503 || !path.starts_with("/api/v"), "{path}: {body}");
        }
    }
}

#[tokio::test]
async fn marks_or_rejects_partial_grpc_responses() {
    let (source, server) = failing().await;
    let request = GetTraceRequest { trace_id: "1".into(), ..GetTraceRequest::default() };
    let unavailable = (tonic::Code::Unavailable as i32).to_string();
    assert_eq!(grpc::call(&server, "GetTrace", &request).await, (unavailable, Vec::new()));
    source.good_reads.store(0, Ordering::Relaxed);
    let request =
        Request::post("/jaeger.api_v3.QueryService/GetServices").header(header::CONTENT_TYPE, "application/grpc");
    let response = server.0.oneshot(request.body(Body::from(vec![0_u8; 5])).unwrap()).await.unwrap();
    assert_eq!(response.headers()[PARTIAL], REASON);
}
