//! The `Layer` and `Service` implementations that the server and client layers share.

/// Defines the `tower` service `$service`, which `$layer` wraps around an inner service. For each request,
/// `$layer::begin` starts an `Exchange` that tracks the request, and the inner service runs inside that exchange's
/// span.
macro_rules! traced_service {
    ($(#[$doc:meta])* $service:ident, $layer:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone)]
        pub struct $service<S> {
            inner: S,
            layer: $layer,
        }

        impl<S> tower_layer::Layer<S> for $layer {
            type Service = $service<S>;

            fn layer(&self, inner: S) -> $service<S> {
                $service { inner, layer: self.clone() }
            }
        }

        impl<S, B, R> tower_service::Service<http::Request<B>> for $service<S>
        where
            S: tower_service::Service<http::Request<B>, Response = http::Response<R>>,
            S::Error: std::fmt::Display,
            R: http_body::Body,
        {
            type Response = http::Response<super::Body<R>>;
            type Error = S::Error;
            type Future = super::ResponseFuture<S::Future>;

            fn poll_ready(&mut self, task: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), S::Error>> {
                self.inner.poll_ready(task)
            }

            fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
                let mut exchange = Some(self.layer.begin(&mut request));
                let future = super::exchange::within(&mut exchange, || self.inner.call(request));
                super::ResponseFuture::new(future, exchange)
            }
        }
    };
}

pub(super) use traced_service;
