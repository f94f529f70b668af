//! Answers a request with a page or with one of the embedded files.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{Html, IntoResponse, Response};

use crate::calls::{ConsoleBackend, ConsoleSettings, NodeCalls};
use crate::error::PageError;
use crate::query::PageQuery;
use crate::view::frame::ConsolePage;
use crate::{guard, pages};

/// Name, media type and content.
const ASSETS: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
];

/// The router that serves the whole console.
pub fn router(settings: ConsoleSettings) -> axum::Router {
    axum::Router::new().fallback(answer).with_state(Arc::new(ConsoleBackend::new(settings)))
}

async fn answer(State(backend): State<Arc<ConsoleBackend>>, request: Request) -> Response {
    let request = request.into_parts().0;
    let name = request.uri.path().rsplit('/').next().unwrap_or_default();
    let asset = ASSETS.iter().find(|(file_name, ..)| *file_name == name);

    let mut response = match (guard::check(&request, backend.hosts()), asset) {
        (Err(error), _) => render(name, "", Err(error)),
        (Ok(()), Some(&(_, media_type, content))) => ([(CONTENT_TYPE, media_type)], content).into_response(),
        (Ok(()), None) => page(backend, &request, name).await,
    };
    guard::add_headers(&mut response);
    response
}

async fn page(backend: Arc<ConsoleBackend>, request: &Parts, name: &str) -> Response {
    let query = PageQuery::parse(request.uri.query().unwrap_or_default());
    let calls = match NodeCalls::for_request(backend, request).await {
        Ok(calls) => calls,
        Err(error) => return render(name, "", Err(error)),
    };
    let (description, page) = tokio::join!(calls.description(), pages::page(name, &calls, &query));
    let project = description.ok().flatten().map_or("", |description| &description.project);
    render(name, project, page)
}

/// Renders the page, or an error page. `project` is shown in the header, and is empty if unknown.
fn render(name: &str, project: &str, page: Result<ConsolePage, PageError>) -> Response {
    let status = page.as_ref().map_or_else(|error| error.status, |_| StatusCode::OK);
    (status, Html(page.unwrap_or_else(ConsolePage::from).into_html(name, project))).into_response()
}
