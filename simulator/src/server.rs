//! Starts the processes of the services that brokers use.

use std::net::SocketAddrV4;
use tidemill_simulated_system::Process;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

pub(crate) fn single_threaded_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime needs only simulated resources")
}

pub(crate) fn spawn_server(
    address: SocketAddrV4,
    serve: impl AsyncFnOnce(TcpListener) + Send + 'static,
) -> Process {
    Process::spawn(*address.ip(), 0, move || {
        single_threaded_runtime().block_on(async {
            serve(TcpListener::bind(address).await.expect("each server has its own address")).await;
        });
    })
}
