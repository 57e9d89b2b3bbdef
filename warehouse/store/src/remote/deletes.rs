//! Deletes objects one by one on a store that lacks bulk deletes, which are `DeleteObjects` in S3 and Blob Batch in
//! Azure.
//!
//! `object_store` sends even a single delete as a bulk request, and has no option to turn that off. So if the store
//! does not understand a bulk request, this module sends one `DELETE` for each key, and makes up the bulk response that
//! `object_store` expects.
use futures::{StreamExt, stream};
use object_store::CredentialProvider;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use reqwest::{Method, StatusCode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// The single deletes in flight for one bulk request. The number is low because the client sends up to 20 bulk requests
/// at a time.
const CONCURRENT_DELETES: usize = 4;
/// The statuses with which stores reject an operation that they do not implement. 403 is not among these, because
/// single deletes would lack the permission too.
const UNSUPPORTED: [u16; 6] = [400, 404, 405, 409, 411, 501];
/// The characters that S3's signatures escape in a key.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
const XML_ENTITIES: [(&str, &str); 5] =
    [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
/// A successful response for any set of keys: the client counts every key as deleted that is not listed as failed.
const S3_DELETED: &str = "<DeleteResult><Deleted><Key>all</Key></Deleted></DeleteResult>";
const AZURE_DELETED: &str =
    "--all\r\nContent-ID: 0\r\n\r\nHTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n--all--\r\n";

/// The source of an S3 store's credentials. The source owns an HTTP client, which in turn holds this reference. So the
/// reference is weak, or neither would ever be freed.
pub(crate) type S3Signer = Weak<dyn CredentialProvider<Credential = AwsCredential>>;

#[derive(Debug, Clone, Copy)]
enum Bulk {
    S3,
    Azure,
}

#[derive(Debug)]
pub(super) struct Deletes {
    signer: Arc<OnceLock<S3Signer>>,
    /// True once single deletes have worked where a bulk request did not.
    lacks_bulk: AtomicBool,
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

fn delete(url: &str) -> Result<HttpRequest, HttpError> {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.method_mut() = Method::DELETE;
    *request.uri_mut() = url.parse().map_err(invalid)?;
    Ok(request)
}

/// The URL of a bulk request's bucket or container, and its body.
fn target_and_body(bulk: &HttpRequest) -> (String, String) {
    let url = bulk.uri().to_string();
    let body = bulk.body().as_bytes().map(|body| String::from_utf8_lossy(body).into_owned());
    (url.split('?').next().unwrap_or_default().trim_end_matches('/').to_owned(), body.unwrap_or_default())
}

impl Deletes {
    pub(super) fn new(signer: Arc<OnceLock<S3Signer>>) -> Deletes {
        Deletes { signer, lacks_bulk: AtomicBool::new(false) }
    }

    /// Sends a request, and falls back to single deletes if the request is a bulk delete that the store does not
    /// support.
    pub(super) async fn execute(&self, client: &HttpClient, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let kind = match request.uri().query().filter(|_| request.method() == Method::POST) {
            Some("delete") => Bulk::S3,
            Some(query) if query.starts_with("restype=container&comp=batch") => Bulk::Azure,
            _ => return client.execute(request).await,
        };
        if !self.lacks_bulk.load(Ordering::Relaxed) {
            let response = client.execute(request.clone()).await?;
            if !UNSUPPORTED.contains(&response.status().as_u16()) {
                return Ok(response);
            }
        }
        let (deletes, content_type, body) = match kind {
            Bulk::S3 => (self.s3_deletes(&request).await?, "application/xml", S3_DELETED),
            Bulk::Azure => (azure_deletes(&request)?, "multipart/mixed; boundary=all", AZURE_DELETED),
        };
        let sent: Vec<_> = deletes.into_iter().map(|delete| failure_of(client.clone(), delete)).collect();
        let mut failures = stream::iter(sent).buffer_unordered(CONCURRENT_DELETES);
        while let Some(failure) = failures.next().await {
            if let Some(response) = failure? {
                return Ok(response);
            }
        }
        self.lacks_bulk.store(true, Ordering::Relaxed);
        let mut response = HttpResponse::new(body.to_owned().into());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        Ok(response)
    }

    /// Turns an S3 bulk request into single deletes. If the bulk request is signed, the deletes are signed for the same
    /// region.
    async fn s3_deletes(&self, bulk: &HttpRequest) -> Result<Vec<HttpRequest>, HttpError> {
        // `AWS4-HMAC-SHA256 Credential=KEY/DATE/REGION/s3/aws4_request, …`
        let scope = bulk.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split(',').next());
        let region = scope.and_then(|scope| scope.rsplit('/').nth(2));
        let credential = match self.signer.get().and_then(Weak::upgrade).filter(|_| region.is_some()) {
            Some(signer) => Some(signer.get_credential().await.map_err(invalid)?),
            None => None,
        };
        let (bucket, body) = target_and_body(bulk);
        let of_element = |element: &str| -> Result<HttpRequest, HttpError> {
            let key = element.split('<').next().unwrap_or_default().to_owned();
            let key = XML_ENTITIES.iter().fold(key, |key, (entity, character)| key.replace(entity, character));
            let mut request = delete(&format!("{bucket}/{}", utf8_percent_encode(&key, ESCAPED)))?;
            if let Some((credential, region)) = credential.as_deref().zip(region) {
                let pays = bulk.headers().contains_key("x-amz-request-payer");
                AwsAuthorizer::new(credential, "s3", region).with_request_payer(pays).authorize(&mut request, None);
            }
            Ok(request)
        };
        // Skip empty keys, because a `DELETE` without a key would delete the bucket.
        body.split("<Key>").skip(1).filter(|element| !element.starts_with('<')).map(of_element).collect()
    }
}

/// Turns an Azure batch into single deletes. The parts of a batch are complete requests, each with its own
/// authorization.
fn azure_deletes(batch: &HttpRequest) -> Result<Vec<HttpRequest>, HttpError> {
    let (container, body) = target_and_body(batch);
    let own_path = batch.uri().path().trim_end_matches('/');
    let of_part = |part: &str| -> Result<HttpRequest, HttpError> {
        let mut lines = part.lines();
        let path = lines.next().and_then(|line| line.split(' ').next()).unwrap_or_default();
        // The path starts at the container, or at the account if the endpoint names one.
        let from_container = own_path.rfind('/').map_or(own_path, |at| &own_path[at..]);
        let blob = path.strip_prefix(own_path).or_else(|| path.strip_prefix(from_container));
        let blob = blob.filter(|blob| blob.starts_with('/'));
        let blob = blob.ok_or_else(|| invalid(std::io::Error::other("a delete names no blob of the container")))?;
        let mut request = delete(&format!("{container}{blob}"))?;
        for (name, value) in lines.map_while(|line| line.split_once(": ")) {
            let name = HeaderName::try_from(name).map_err(invalid)?;
            request.headers_mut().insert(name, HeaderValue::try_from(value).map_err(invalid)?);
        }
        Ok(request)
    };
    body.split("\r\nDELETE ").skip(1).map(of_part).collect()
}

/// Sends one delete. Returns `None` if the object is gone afterwards, or else the response.
async fn failure_of(client: HttpClient, delete: HttpRequest) -> Result<Option<HttpResponse>, HttpError> {
    let (head, body) = client.execute(delete).await?.into_parts();
    let body = body.bytes().await?;
    let has_code = |code: &str| head.status == StatusCode::NOT_FOUND && String::from_utf8_lossy(&body).contains(code);
    let is_gone = head.status.is_success() || has_code("NoSuchKey") || has_code("BlobNotFound");
    Ok((!is_gone).then(|| HttpResponse::from_parts(head, body.into())))
}
