//! Compresses responses with gzip.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE,
    ETAG,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response};
use hyper::body::{Body as HttpBody, Frame};
use ingress_routes::middleware::Compress;

use super::add_vary;
use crate::body::Body;
use crate::headers;

/// Higher levels take much longer, and gain little.
const LEVEL: u32 = 4;

/// Returns whether the response to a request may be compressed.
pub(super) fn is_accepted(head: &Parts) -> bool {
    let is_gzip = |token: &str| {
        let (name, weight) = token.split_once(';').unwrap_or((token, "q=1"));
        let weight = weight.trim().trim_start_matches("q=").parse::<f32>();
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_ok_and(|weight| weight > 0.0)
    };
    head.method != Method::HEAD && headers::tokens(&head.headers, ACCEPT_ENCODING).any(is_gzip)
}

pub(super) fn apply(settings: &Compress, is_accepted: bool, response: &mut Response<Body>) {
    let status = response.status().as_u16();
    let size = response.body().size_hint();
    let headers = response.headers_mut();
    let kind = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok());
    if !is_accepted
        || matches!(status, ..200 | 204 | 206 | 304)
        || !settings.applies_to(kind.unwrap_or_default())
        || headers.contains_key(CONTENT_ENCODING)
        || headers::has_token(headers, CACHE_CONTROL, "no-transform")
    {
        return;
    }

    add_vary(headers, "Accept-Encoding");
    if size.exact().is_some_and(|size| size < settings.min_size.max(1)) {
        return;
    }

    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    // A strong ETag promises identical bytes, so it must become weak after compression.
    let tag = headers.get(ETAG).and_then(|tag| tag.to_str().ok());
    if let Some(weak) = tag.filter(|tag| tag.starts_with('"')).map(|tag| format!("W/{tag}")) {
        headers::set(headers, "etag", &weak);
    }

    *response.body_mut() = Body::new(Gzip {
        plain: std::mem::take(response.body_mut()),
        encoder: Some(GzEncoder::new(Vec::new(), Compression::new(LEVEL))),
        is_flushed: true,
        trailers: None,
    });
}

/// A compressed body. What the task has sent is passed to the client whenever the task pauses.
struct Gzip {
    plain: Body,
    /// `None` once the plain body has ended.
    encoder: Option<GzEncoder<Vec<u8>>>,
    is_flushed: bool,
    trailers: Option<HeaderMap>,
}

impl HttpBody for Gzip {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        while let Some(encoder) = &mut this.encoder {
            let mut has_ended = false;
            match Pin::new(&mut this.plain).poll_frame(cx) {
                Poll::Ready(Some(frame)) => match frame?.into_data() {
                    Ok(data) => {
                        encoder.write_all(&data)?;
                        this.is_flushed = false;
                    }
                    Err(frame) => this.trailers = frame.into_trailers().ok(),
                },
                Poll::Ready(None) => {
                    encoder.try_finish()?;
                    has_ended = true;
                }
                Poll::Pending if this.is_flushed => return Poll::Pending,
                Poll::Pending => {
                    encoder.flush()?;
                    this.is_flushed = true;
                }
            }

            let output = std::mem::take(encoder.get_mut());
            if has_ended {
                this.encoder = None;
            }
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
        Poll::Ready(this.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }
}
