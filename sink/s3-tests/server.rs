//! An S3 server that checks signatures (s3s-fs), for tests that need one in a separate process:
//!
//!     s3-server DIRECTORY
//!
//! Its buckets are the folders in DIRECTORY; `key` and `secret` are its credentials. It prints its address, then a line
//! for each request, and ends when its standard input does.
//!
//! s3s-fs walks the whole bucket for a listing, which is slow with many objects. After `OPTIONS /freeze`, each listing is
//! therefore made once and then repeated, until the next such request.
use hyper::Response;
use hyper::body::Bytes;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use parking_lot::{Mutex, MutexGuard};
use s3s::Body;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s_fs::FileSystem;
use std::collections::HashMap;
use std::convert::Infallible;
use std::error::Error;
use std::io::{Read, Write};
use tokio::net::{TcpListener, TcpStream};

/// Responses by their request's target; `None` until the first `OPTIONS /freeze`.
type Listings = Option<HashMap<String, Bytes>>;

fn frozen_listings() -> MutexGuard<'static, Listings> {
    static LISTINGS: Mutex<Listings> = Mutex::new(None);
    LISTINGS.lock()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = std::env::args().nth(1).ok_or("s3-server DIRECTORY")?;
    let files = FileSystem::new(folder).map_err(|error| format!("{error:?}"))?;
    let mut service = S3ServiceBuilder::new(files);
    service.set_auth(SimpleAuth::from_single("key", "secret"));
    let service = service.build();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, service.clone()));
        }
    });
    tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await??;
    Ok(())
}

async fn serve(stream: TcpStream, service: S3Service) {
    let handler = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let service = service.clone();
        if request.uri().path() == "/freeze" {
            *frozen_listings() = Some(HashMap::new());
        }
        // The parent process may not be reading.
        let _ = writeln!(std::io::stdout(), "{} {}", request.method(), request.uri());
        async move { Ok::<_, Infallible>(respond(service, request.map(Body::from)).await) }
    });
    let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), handler).await;
}

async fn respond(service: S3Service, request: hyper::Request<Body>) -> Response<Body> {
    let target = request.uri().to_string();
    let cached = frozen_listings().as_ref().and_then(|listings| listings.get(&target).cloned());
    if let Some(listing) = cached {
        return Response::new(Body::from(listing));
    }
    let Ok(response) = service.call(request).await else {
        let mut failure = Response::new(Body::empty());
        *failure.status_mut() = hyper::StatusCode::INTERNAL_SERVER_ERROR;
        return failure;
    };
    let is_listing = target.contains("list-type=") && response.status().is_success();
    if let Some(listings) = frozen_listings().as_mut()
        && let Some(body) = response.body().bytes()
        && is_listing
    {
        listings.insert(target, body);
    }
    response
}
