//! An HTTP client for one server on this machine, which keeps its connections.

use std::{
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use axum::{
    body::{Body, Bytes, to_bytes},
    http::{Request, StatusCode},
};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// The longest answer, in bytes.
const MAX_BYTES: usize = 16 << 20;

/// Connections to one server.
pub(crate) struct Http {
    address: SocketAddr,
    idle: Mutex<Vec<SendRequest<Body>>>,
}

impl Http {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, idle: Mutex::default() }
    }

    /// Posts a body, and returns the answer. Any status but 200 is an error.
    pub(crate) async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> anyhow::Result<Bytes> {
        let request = Request::post(path).header("host", "localhost");
        let request =
            headers.iter().fold(request, |so_far, (name, value)| so_far.header(*name, *value));
        let mut sender = self.connection().await?;
        let answer = sender.send_request(request.body(Body::from(body))?).await?;
        let status = answer.status();
        let body = to_bytes(Body::new(answer.into_body()), MAX_BYTES).await?;
        self.idle().push(sender);
        anyhow::ensure!(status == StatusCode::OK, "{status}: {}", String::from_utf8_lossy(&body));
        Ok(body)
    }

    /// Calls an operation of DynamoDB's API. Retries have the same `invocation`.
    pub(crate) async fn dynamodb(
        &self,
        operation: &str,
        invocation: &str,
        body: String,
    ) -> anyhow::Result<Bytes> {
        let target = format!("DynamoDB_20120810.{operation}");
        self.post("/", &[("x-amz-target", &target), ("amz-sdk-invocation-id", invocation)], body)
            .await
    }

    async fn connection(&self) -> anyhow::Result<SendRequest<Body>> {
        loop {
            let Some(mut sender) = self.idle().pop() else { break };
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<SendRequest<Body>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
