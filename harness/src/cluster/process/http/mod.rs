//! The clients of a campaign that use the nodes' HTTP API, as an application without the client
//! library does.
//!
//! They know the members' HTTP addresses, but no layout. `requests` turns an operation into
//! requests, `failover` decides which node gets them, and `responses` interprets the answers. A
//! response that the API's reference does not allow is an unexpected error of the campaign.

mod failover;
mod requests;
mod responses;

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    body::Bytes,
    http::{HeaderName, Method, Request, Response},
};
use cartwheel_campaign::{
    cluster_api::{Call, CallError, CallResponse},
    fault::NodeNumber,
};
use cartwheel_client::AddressTranslator;
use cartwheel_protocol::{
    client::retry::{GRACE, HEDGE_DELAY},
    latency::hedge_delay,
};
use cartwheel_traffic::http::{HttpClient, SendError};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::failover::{Effect, Failed, Failover};
use crate::cluster::process::{ANSWER_WITHIN, Roster};

/// The greatest value of the parameter `timeout_ms`.
const MAX_TIMEOUT_MS: u128 = 30_000;

/// The connections that all HTTP clients of a cluster share.
pub(super) struct HttpClients {
    client: HttpClient,
    roster: Arc<Roster>,
    /// The translator that puts a client into each zone, if the network can delay traffic.
    translators: Vec<Option<Arc<dyn AddressTranslator>>>,
    /// The longest round trip between two zones.
    round_trip: Duration,
    /// The first response that the API's reference does not allow.
    violation: OnceLock<String>,
}

/// One operation in progress, which may take several requests.
struct Operation<'a> {
    clients: &'a HttpClients,
    call: &'a Call,
    failover: Failover,
}

/// A request that can be sent to any node.
struct Template {
    method: Method,
    path: String,
    /// The query parameters, as `name=value`.
    query: Vec<String>,
    headers: Vec<(HeaderName, Vec<u8>)>,
    body: String,
}

impl HttpClients {
    pub(super) fn new(
        client: HttpClient,
        roster: Arc<Roster>,
        translators: Vec<Option<Arc<dyn AddressTranslator>>>,
        round_trip: Duration,
    ) -> Self {
        Self { client, roster, translators, round_trip, violation: OnceLock::new() }
    }

    /// Executes one operation. It tries the call's node first, and then the members after it, which
    /// are in other zones.
    ///
    /// # Errors
    /// It failed, or its outcome is unknown.
    pub(super) async fn call(&self, call: &Call) -> Result<CallResponse, CallError> {
        let mut nodes = VecDeque::from(self.roster.members());
        if let Some(first) = call.node {
            nodes.retain(|node| *node != first && !call.only);
            nodes.rotate_left(nodes.partition_point(|node| *node < first));
            nodes.push_front(first);
        }
        let failover = Failover {
            nodes,
            deadline: Instant::now() + call.timeout,
            hedge_delay: hedge_delay(self.round_trip, HEDGE_DELAY, call.timeout),
        };
        Operation { clients: self, call, failover }.execute().await
    }

    /// Checks that an HTTP port responds.
    pub(super) async fn check_reachable(&self, address: SocketAddr) -> Result<(), String> {
        let request = Request::get(format!("http://{address}/health"));
        let response = self.client.send(request, String::new(), ANSWER_WITHIN).await;
        response.map(drop).map_err(|why| format!("its HTTP port {address}: {why}"))
    }

    /// Describes the first response that the API's reference does not allow, if there was one.
    pub(super) fn violation(&self) -> Option<String> {
        self.violation.get().cloned()
    }

    /// Records an invalid response, and returns the unknown outcome of its request.
    fn invalid_response(&self, why: &str) -> CallError {
        let message = format!("invalid response of the HTTP API: {why}");
        self.violation.get_or_init(|| message.clone());
        CallError::new(false, message)
    }

    /// Sends a request to one node, which has `left` to answer it.
    async fn attempt(
        &self,
        call: &Call,
        template: &Template,
        node: NodeNumber,
        left: Duration,
    ) -> Result<Response<Bytes>, Failed> {
        let Template { method, path, query, headers, body } = template;
        let address = self.address(call, node).map_err(SendError::NotSent)?;
        let timeout_ms = left.as_millis().clamp(1, MAX_TIMEOUT_MS);
        let mut url = format!("http://{address}{path}?timeout_ms={timeout_ms}");
        url.extend(query.iter().map(|parameter| format!("&{parameter}")));
        let mut request = Request::builder().method(method).uri(url);
        for (name, value) in headers {
            request = request.header(name, &value[..]);
        }
        // The node's own client waits for one grace period, and this one for the node.
        let within = left + 2 * (GRACE + self.round_trip);
        let response = self.client.send(request, body.clone(), within).await?;
        match responses::failure(&response) {
            Ok(None) => Ok(response),
            Ok(Some(failed)) => Err(failed),
            Err(why) => {
                let error = self.invalid_response(&format!("{method} {path} at {node}: {why}"));
                Err(Failed { error, is_final: true })
            }
        }
    }

    /// Returns the address at which a call reaches a node's HTTP port.
    fn address(&self, call: &Call, node: NodeNumber) -> Result<String, String> {
        let address = self.roster.http_address(node);
        let address = address.ok_or_else(|| format!("{node} has no HTTP port"))?.to_string();
        match call.zone.and_then(|zone| self.translators[zone.0].as_ref()) {
            Some(translator) => translator.translate(&address).map_err(|error| error.to_string()),
            None => Ok(address),
        }
    }
}

impl Operation<'_> {
    /// Sends a request with failover, and returns a successful response or a failed precondition.
    async fn send(
        &mut self,
        effect: Effect,
        template: &Template,
    ) -> Result<Response<Bytes>, CallError> {
        let Self { clients, call, .. } = *self;
        self.failover.run(effect, |node, left| clients.attempt(call, template, node, left)).await
    }

    /// Parses the body of a response.
    fn body<T: DeserializeOwned>(&self, response: &Response<Bytes>) -> Result<T, CallError> {
        serde_json::from_slice(response.body())
            .map_err(|error| self.clients.invalid_response(&error.to_string()))
    }

    /// Returns a header that a response must have.
    fn header(&self, response: &Response<Bytes>, name: &HeaderName) -> Result<Vec<u8>, CallError> {
        let value = response.headers().get(name).map(|value| value.as_bytes().to_vec());
        value.ok_or_else(|| self.clients.invalid_response(&format!("the header {name} is missing")))
    }
}
