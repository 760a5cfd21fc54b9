//! The client of the `items` and `cas-table` workloads: DynamoDB requests over HTTP, retried as an
//! SDK retries them, and the binary's `access-key` command.

mod atomic;
mod wire;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::SocketAddr,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use axum::http::header::AUTHORIZATION;
use cartwheel_campaign::driver::CampaignPlan;
use cartwheel_checker::items::{Read, Request, Write};
use futures::future::{LocalBoxFuture, join};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};
use uuid::Uuid;

use crate::{
    cluster::{
        AtomicAction, CallError, CallResponse, Cluster as _,
        process::{
            ProcessCluster,
            gateways::{HttpClient, dynamodb_request, exchange, http_client},
        },
    },
    fault::NodeNumber,
    workload::{
        CallOptions, Workload,
        items::{Delivery, ItemApi, Reply, Routing, SHARED_TABLES},
    },
};

/// The maximum number of attempts of a request. A number can show an element at most three times.
const ATTEMPTS: u32 = 3;
/// The name of the access key with which the clients work.
const ADMIN: &str = "admin";
/// The pause between two attempts to reach a gateway that does not serve yet.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// The number of requests, each with its own timeout, that `access-key` is given time for.
const COMMAND_REQUESTS: u32 = 3;

/// A client of the gateways of a cluster whose nodes require access keys.
pub(super) struct ItemClient<'a> {
    cluster: &'a ProcessCluster,
    /// Keeps `access-key` from acting on an impostor's cluster (rule I1).
    cluster_id: u64,
    binary: &'a Path,
    /// The wall clock at the history's time 0, since 1970.
    epoch: Duration,
    http: HttpClient,
    /// The HTTP addresses that have worked. A node has another one after each start.
    addresses: RefCell<BTreeMap<NodeNumber, SocketAddr>>,
    /// The access keys, by their names in the history.
    keys: RefCell<BTreeMap<String, AccessKey>>,
    /// Whether each table has a sort key.
    sorted: RefCell<BTreeMap<String, bool>>,
}

/// The output of `access-key create --json`.
#[derive(Clone, Deserialize)]
struct AccessKey {
    id: String,
    secret: String,
}

/// An HTTP request, the same in all its attempts.
struct Call {
    operation: &'static str,
    body: Json,
    invocation: Uuid,
    key: AccessKey,
}

/// The outcome of all attempts of a call.
struct Attempts {
    /// The node that was asked last.
    node: NodeNumber,
    result: Result<Json, CallError>,
    /// Whether an attempt before the last one may have taken effect.
    retried: bool,
}

/// What is known about the other attempts of a successful call.
struct Retries {
    /// Whether any of them may have taken effect.
    retried: bool,
    /// Whether that is only one, which has succeeded.
    answered: bool,
}

impl<'a> ItemClient<'a> {
    /// Creates the clients' access key, and waits until every gateway accepts it. For `cas-table`
    /// it also creates the tables.
    ///
    /// # Errors
    /// That did not succeed within the plan's `quiet_within`.
    pub(super) async fn start(
        cluster: &'a ProcessCluster,
        binary: &'a Path,
        epoch: Duration,
        plan: &CampaignPlan,
    ) -> anyhow::Result<Self> {
        let within = plan.quiet_within;
        let cluster_id = cluster.client().connect().await?.refresh().await?.cluster;
        let client = Self {
            cluster,
            cluster_id,
            binary,
            epoch,
            http: http_client(),
            addresses: RefCell::default(),
            keys: RefCell::default(),
            sorted: RefCell::default(),
        };
        let deadline = Instant::now() + within;
        let created = client.create_key(ADMIN, NodeNumber(0), within).await;
        created.context("the clients' access key was not created")?;
        let call = client.call(ADMIN, ("ListTables", json!({})))?;
        for node in cluster.members() {
            while let Err(error) = client.attempt(&call, node, within).await {
                if Instant::now() >= deadline {
                    bail!("the gateway of {node} does not serve: {error}");
                }
                sleep(RETRY_EVERY).await;
            }
        }
        if plan.workload == Workload::CasTable {
            client.create_atomic_tables(within).await?;
        }
        Ok(client)
    }

    /// Executes a request. `routing.node` is left at the node that was asked last.
    async fn run(&self, request: &Request, routing: &mut Routing) -> Result<Request, CallError> {
        let named = |table: &str| json!({ "TableName": table });
        let mut key = ADMIN;
        let sent = match request {
            Request::Write(write) => return self.write(write, routing).await.map(Request::Write),
            Request::Read(read) => {
                let found = self.read(read, routing).await;
                let found = found.map_err(|error| CallError { definite: true, ..error })?;
                return Ok(Request::Read(Read { found, ..read.clone() }));
            }
            Request::CreateKey { key } => {
                self.create_key(key, routing.node, routing.timeout).await?;
                return Ok(request.clone());
            }
            Request::RevokeKey { key } => {
                let id = self.key(key)?.id;
                self.access_key_command(&["revoke", &id], routing.node, routing.timeout).await?;
                return Ok(request.clone());
            }
            Request::CreateTable { table, sorted } => {
                self.sorted.borrow_mut().insert(table.clone(), *sorted);
                wire::create_table(table, *sorted)
            }
            Request::EnableTtl { table } => wire::enable_ttl(table),
            Request::DeleteTable { table } => ("DeleteTable", named(table)),
            Request::DescribeTable { table } => ("DescribeTable", named(table)),
            Request::UseKey { key: name } => {
                key = name;
                wire::get_item(SHARED_TABLES[0], 0, false, false)
            }
        };
        self.send(&self.call(key, sent)?, routing).await.map(|_| request.clone())
    }

    async fn write(&self, write: &Write, routing: &mut Routing) -> Result<Write, CallError> {
        let sent = wire::write(write, self.is_sorted(&write.table), self.epoch);
        let mut call = self.call(ADMIN, sent)?;
        if let Some(id) = write.id {
            call.invocation = Uuid::from_u128(id.into());
        }
        let (answer, Retries { retried, answered }) = self.send(&call, routing).await?;
        let old = wire::elements(&answer["Attributes"]).ok_or_else(|| malformed(&answer))?;
        Ok(Write { retried, answered, old, ..write.clone() })
    }

    /// Returns the items that a `GetItem` or all pages of a `Scan` show, with their elements.
    async fn read(
        &self,
        read: &Read,
        routing: &mut Routing,
    ) -> Result<Vec<(u64, Vec<u32>)>, CallError> {
        let decode = |item: &Json| wire::item(item).ok_or_else(|| malformed(item));
        if let Some(item) = read.item {
            let is_sorted = self.is_sorted(&read.table);
            let sent = wire::get_item(&read.table, item, is_sorted, routing.strict);
            let (answer, _) = self.send(&self.call(ADMIN, sent)?, routing).await?;
            return answer.get("Item").into_iter().map(decode).collect();
        }
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let sent = wire::scan(&read.table, routing.strict, after);
            let (page, _) = self.send(&self.call(ADMIN, sent)?, routing).await?;
            for item in page["Items"].as_array().ok_or_else(|| malformed(&page))? {
                found.push(decode(item)?);
            }
            after = page.get("LastEvaluatedKey").cloned();
            if after.is_none() {
                return Ok(found);
            }
        }
    }

    /// Sends a call until it is answered.
    async fn send(&self, call: &Call, routing: &mut Routing) -> Result<(Json, Retries), CallError> {
        let first = || self.attempts(call, *routing, 0..1);
        let retries = || self.attempts(call, *routing, 1..ATTEMPTS);
        let (dropped, last) = match routing.delivery {
            _ if routing.only => (None, first().await),
            Delivery::Received => (None, self.attempts(call, *routing, 0..ATTEMPTS).await),
            Delivery::Dropped => (Some(first().await), retries().await),
            Delivery::Overtaken => {
                let (dropped, last) = join(first(), retries()).await;
                (Some(dropped), last)
            }
        };
        routing.node = last.node;
        let answered = !last.retried && dropped.as_ref().is_some_and(|it| it.result.is_ok());
        let retried = last.retried || dropped.is_some_and(|it| may_have_effect(&it.result));
        match last.result {
            Ok(answer) => Ok((answer, Retries { retried, answered })),
            Err(error) => Err(CallError { definite: error.definite && !retried, ..error }),
        }
    }

    /// Makes these attempts, each at the next member, until one gets an answer that is final.
    async fn attempts(
        &self,
        call: &Call,
        routing: Routing,
        numbers: std::ops::Range<u32>,
    ) -> Attempts {
        let mut nodes = self.cluster.members();
        nodes.retain(|node| *node != routing.node);
        nodes.sort_by_key(|node| *node < routing.node);
        nodes.insert(0, routing.node);
        let within = if routing.only { routing.timeout } else { routing.timeout / ATTEMPTS };
        let mut number = numbers.start;
        let mut retried = false;
        loop {
            let node = nodes[number as usize % nodes.len()];
            let result = self.attempt(call, node, within).await;
            number += 1;
            if number == numbers.end || !result.as_ref().is_err_and(is_retryable) {
                return Attempts { node, result, retried };
            }
            retried |= may_have_effect(&result);
        }
    }

    /// Sends a call to one node.
    async fn attempt(
        &self,
        call: &Call,
        node: NodeNumber,
        within: Duration,
    ) -> Result<Json, CallError> {
        let known = self.addresses.borrow().get(&node).copied();
        let address = known.map_or_else(|| self.cluster.http_address(node), Ok);
        let address = address.map_err(|error| unreachable(&error))?;
        let AccessKey { id, secret } = &call.key;
        let head = dynamodb_request(address, call.operation, call.invocation)
            .header(AUTHORIZATION, format!("Bearer {id}.{secret}"));
        let exchanged = timeout(within, exchange(&self.http, head, call.body.to_string())).await;
        let (status, body) = exchanged.context("no answer").flatten().map_err(|error| {
            self.addresses.borrow_mut().remove(&node);
            let http_error = error.downcast_ref::<hyper_util::client::legacy::Error>();
            if http_error.is_some_and(|error| error.is_connect()) {
                unreachable(&error)
            } else {
                CallError::new(false, format!("{error:#}"))
            }
        })?;
        self.addresses.borrow_mut().insert(node, address);
        let text = || format!("{status}: {}", String::from_utf8_lossy(&body));
        let answer: Json =
            serde_json::from_slice(&body).map_err(|_| CallError::new(false, text()))?;
        if status.is_success() {
            return Ok(answer);
        }
        Err(CallError::new(status.is_client_error(), wire::error(&answer).unwrap_or_else(text)))
    }

    async fn create_key(
        &self,
        name: &str,
        node: NodeNumber,
        within: Duration,
    ) -> Result<(), CallError> {
        let output = self.access_key_command(&["create", "--right", "admin"], node, within).await?;
        let key = serde_json::from_slice(&output)
            .map_err(|error| CallError::new(false, format!("access-key create: {error}")))?;
        self.keys.borrow_mut().insert(name.to_owned(), key);
        Ok(())
    }

    /// Runs `access-key` against a node and returns its output. Any exit code but 0 is an unknown
    /// outcome; that includes a revocation which some node has not confirmed.
    async fn access_key_command(
        &self,
        arguments: &[&str],
        node: NodeNumber,
        within: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let run = async {
            let address = self.cluster.address(node).await.context("the node has no address")?;
            let mut command = Command::new(self.binary);
            command.arg("access-key").args(arguments).arg("--json");
            command.arg(format!("--node={address}"));
            command.arg(format!("--cluster={:016x}", self.cluster_id));
            command.arg(format!("--timeout={}ms", within.as_millis().min(60_000)));
            command.env_remove("CARTWHEEL_TLS").stdin(Stdio::null()).kill_on_drop(true);
            let output = timeout(within * COMMAND_REQUESTS, command.output()).await;
            let output = output.context("no answer")??;
            let said = String::from_utf8_lossy(&output.stderr);
            anyhow::ensure!(output.status.success(), "{}: {}", output.status, said.trim());
            Ok(output.stdout)
        };
        run.await.map_err(|error: anyhow::Error| CallError::new(false, format!("{error:#}")))
    }

    fn call(&self, key: &str, (operation, body): wire::Sent) -> Result<Call, CallError> {
        Ok(Call { operation, body, invocation: Uuid::new_v4(), key: self.key(key)? })
    }

    fn key(&self, name: &str) -> Result<AccessKey, CallError> {
        let key = self.keys.borrow().get(name).cloned();
        key.ok_or_else(|| CallError::new(true, format!("the access key {name} was not created")))
    }

    fn is_sorted(&self, table: &str) -> bool {
        self.sorted.borrow().get(table) == Some(&true)
    }
}

impl ItemApi for ItemClient<'_> {
    fn execute<'a>(&'a self, request: &'a Request, options: Routing) -> LocalBoxFuture<'a, Reply> {
        Box::pin(async move {
            let mut routing = options;
            let result = self.run(request, &mut routing).await;
            Reply { node: routing.node, result }
        })
    }

    fn execute_atomic(
        &self,
        key: i64,
        action: AtomicAction,
        options: CallOptions,
    ) -> LocalBoxFuture<'_, Result<CallResponse, CallError>> {
        Box::pin(self.run_atomic(key.unsigned_abs(), action, options))
    }
}

/// How the error begins if a request was not sent.
const UNREACHABLE: &str = "unreachable";

fn unreachable(error: &anyhow::Error) -> CallError {
    CallError::new(true, format!("{UNREACHABLE}: {error:#}"))
}

fn malformed(answer: &Json) -> CallError {
    CallError::new(false, format!("malformed answer: {answer}"))
}

fn is_retryable(error: &CallError) -> bool {
    !error.definite || error.message.starts_with(UNREACHABLE)
}

fn may_have_effect(result: &Result<Json, CallError>) -> bool {
    !result.as_ref().is_err_and(|error| error.definite)
}
