//! Serves the page for browsing the books. Its files hold no data: the script reads through the API, with the visitor's rights.

use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use hyper::http::request::Parts;

use crate::response::{self, Body, Response};

/// The page may load only its own files, and Trusted Types keep its script from turning any text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Returns the response if the request is for one of the page's files.
pub(crate) fn file(request: &Parts) -> Option<Response> {
    let (media_type, text) = match request.uri.path() {
        _ if !request.method.is_safe() => return None,
        "/books" => ("text/html; charset=utf-8", include_str!("page/books.html")),
        "/books.js" => (SCRIPT, include_str!("page/books.js")),
        "/books-api.js" => (SCRIPT, include_str!("page/books-api.js")),
        "/books-chart.js" => (SCRIPT, include_str!("page/books-chart.js")),
        "/books-parts.js" => (SCRIPT, include_str!("page/books-parts.js")),
        "/books-views.js" => (SCRIPT, include_str!("page/books-views.js")),
        "/books.css" => ("text/css; charset=utf-8", include_str!("page/books.css")),
        _ => return None,
    };
    let mut response = response::new(media_type, Body::Whole(Some(text.into())));
    response
        .headers_mut()
        .insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    Some(response)
}
