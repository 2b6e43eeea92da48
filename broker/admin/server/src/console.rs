//! Serves the web console, which is compiled in from `broker/admin/console`.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::hash::{DefaultHasher, Hasher};

/// The page can load only its own files. Without a Trusted Types policy, no script can parse a string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! files {
    ($($name:literal,)*) => { &[$(($name, include_str!(concat!("../../console/", $name)))),*] };
}

/// The name and the content of each file.
static FILES: &[(&str, &str)] = files! {
    "api/cluster.js",
    "api/health.js",
    "api/http.js",
    "api/poll.js",
    "api/rates.js",
    "index.html",
    "keyboard.js",
    "location.js",
    "logo.svg",
    "main.js",
    "pages.js",
    "pages/bans.js",
    "pages/bridges.js",
    "pages/brokers.js",
    "pages/client.js",
    "pages/clients.js",
    "pages/events.js",
    "pages/groups.js",
    "pages/message.js",
    "pages/overview.js",
    "pages/plot.js",
    "pages/sessions.js",
    "pages/streams.js",
    "pages/subscribers.js",
    "pages/subtree.js",
    "pages/tail.js",
    "pages/tenants.js",
    "pages/topic-tree.js",
    "pages/topics.js",
    "pages/traces.js",
    "pages/users.js",
    "pages/why.js",
    "shell.js",
    "sign-in.js",
    "styles/components.css",
    "styles/layout.css",
    "styles/pages.css",
    "styles/theme.css",
    "theme.js",
    "ui/chart.js",
    "ui/dialog.js",
    "ui/dom.js",
    "ui/format.js",
    "ui/forms.js",
    "ui/icons.js",
    "ui/list.js",
    "ui/text.js",
    "ui/widgets.js",
};

/// `/` and `/console/…`. The files contain no broker data, so they require no authentication.
pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.iter().fold(Router::new(), |router, &(name, content)| {
        let path = if name == "index.html" { "/".to_owned() } else { format!("/console/{name}") };
        router.route(&path, get(move |headers: HeaderMap| async move { respond(name, content, &headers) }))
    })
}

fn respond(name: &str, content: &'static str, request: &HeaderMap) -> Response {
    let mut hasher = DefaultHasher::new();
    hasher.write(content.as_bytes());
    let tag = format!("\"{:016x}\"", hasher.finish());
    let headers = [
        (header::CONTENT_TYPE, content_type(name)),
        (header::ETAG, tag.as_str()),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    let cached = request.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    if cached.is_some_and(|tags| tags.contains(&tag)) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, content).into_response()
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}
