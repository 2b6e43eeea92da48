//! Extractors for the parameters of a request. Unlike those of axum, they reject a request with a problem document.

use crate::paging::{ListQuery, Span};
use axum::extract::{self, FromRequestParts};
use axum::http::request::Parts;
use serde::de::DeserializeOwned;
use tidemill_streams::http::Failure;

/// The parameters in the path.
pub(crate) struct Path<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let path = extract::Path::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0)).map_err(|error| Failure::invalid(error.body_text()))
    }
}

/// The parameters in the query string.
pub(crate) struct Params<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Params<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let query = extract::Query::try_from_uri(&parts.uri);
        query.map(|query| Self(query.0)).map_err(|error| Failure::invalid(error.body_text()))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Span {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let Params(ListQuery { prefix, limit, after }) = Params::from_request_parts(parts, state).await?;
        Self::new(prefix, limit, after.as_deref()).map_err(Failure::invalid)
    }
}
