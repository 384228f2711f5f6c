//! The pages' files, which the binary carries.

use std::sync::LazyLock;

use axum::{
    http::{HeaderMap, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest as _, Sha256};

use crate::error::{Failure, Result};

struct Asset {
    path: &'static str,
    content_type: &'static str,
    bytes: &'static [u8],
}

const ASSETS: &[Asset] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

/// One tag for all files: a browser never mixes the modules of two releases.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let digest = ASSETS.iter().fold(Sha256::new(), |digest, asset| digest.chain_update(asset.bytes));
    format!("\"{}\"", URL_SAFE_NO_PAD.encode(&digest.finalize()[..12]))
});

/// A file below `/assets/`. Any other path is a view, which the one page finds by itself.
pub(crate) async fn serve(method: Method, uri: Uri, headers: HeaderMap) -> Result<Response> {
    let missing = || Failure::not_found(format!("there is no {method} {}", uri.path()));
    if uri.path().starts_with("/api/") || !matches!(method, Method::GET | Method::HEAD) {
        return Err(missing());
    }
    let path = uri.path().strip_prefix("/assets/").unwrap_or("index.html");
    let asset = ASSETS.iter().find(|asset| asset.path == path).ok_or_else(missing)?;
    let caching = [(header::ETAG, ETAG.as_str()), (header::CACHE_CONTROL, "no-cache")];
    if headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == ETAG.as_str()) {
        return Ok((StatusCode::NOT_MODIFIED, caching).into_response());
    }
    Ok((caching, [(header::CONTENT_TYPE, asset.content_type)], asset.bytes).into_response())
}
