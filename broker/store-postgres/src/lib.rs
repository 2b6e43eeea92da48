//! The adapter for PostgreSQL. Each call is one stored procedure; `docs/internals/postgres-layout.md` describes them.

mod calls;
mod connect;
mod errors;
mod schema;
mod server;
mod session;

pub use connect::PostgresAdapter;
