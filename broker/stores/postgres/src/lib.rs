//! The adapter for PostgreSQL. Each call is one stored procedure; `docs/internals/formats.md#postgresql-layout` describes them.

mod calls;
mod connect;
mod errors;
mod schema;
mod server;
mod session;

pub use connect::PostgresAdapter;
