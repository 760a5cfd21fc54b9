//! Waiting for a cluster: a node whose store has never served joins the cluster that it hears of,
//! and founds one only when an operator asks for that (I4).
//!
//! It hears of clusters from its seeds, and from members that dial it: the only seed of a cluster
//! may be the node that has lost its disk. A node that could found a cluster by itself would, after
//! such a loss, acknowledge writes into a cluster that nobody else knows.

mod acceptor;
mod probes;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::id::ClusterId;
use cartwheel_rpc::{
    connect::Closed,
    handshake::{Answer, HandshakeError, Refused},
    tls::Tls,
};
use futures::future::join_all;
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

pub(crate) use self::acceptor::Founder;
use self::{
    acceptor::{Call, Doorman, Told},
    probes::{Answers, Heard, Place},
};
use super::listeners::{Doors, answer_callers};
use crate::{control::identify, server::http::Pages, store::StoreId};

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);
/// Time for which the address of a member that has dialled is asked.
const CALLERS_FOR: Duration = Duration::from_secs(30);
/// Limit of remembered callers.
const CALLERS: usize = 16;
/// Limit of queued calls.
const CALLS: usize = 64;
/// Interval at which an unchanged reason for waiting is logged again.
const LOG_AGAIN: Duration = Duration::from_secs(30);

/// Node that waits for a cluster.
pub(crate) struct Waiting<'a> {
    pub(crate) store: &'a StoreId,
    /// Address under which others reach the node.
    pub(crate) address: Arc<str>,
    pub(crate) seeds: &'a [String],
    pub(crate) tls: Option<&'a Tls>,
}

/// End of the wait: the node has a cluster to join or to found.
pub(crate) struct Heading {
    pub(crate) cluster: ClusterId,
    /// Addresses of the cluster's nodes beside the seeds.
    pub(crate) nodes: Vec<String>,
    /// Operator who waits until the cluster is founded.
    pub(crate) founder: Option<Founder>,
}

impl Waiting<'_> {
    /// Waits until there is a cluster. Meanwhile tells whoever comes to the doors, and the log, for
    /// what.
    pub(crate) async fn wait(self, doors: &Doors) -> Heading {
        let (calls, called) = mpsc::channel(CALLS);
        let (tell, told) = watch::channel(Told::default());
        let doorman = Doorman { node: self.store.id, told, calls };
        let teller = Teller { tell, pages: &doors.pages, logged: None };
        tokio::select! {
            never = answer_callers(doors, move |hello| doorman.clone().decide(hello)) => {
                match never {}
            }
            heading = self.listen(called, teller) => heading,
        }
    }

    async fn listen(&self, mut calls: mpsc::Receiver<Call>, mut teller: Teller<'_>) -> Heading {
        let mut callers = BTreeMap::new();
        let mut founder: Option<Founder> = None;
        loop {
            teller.tell.send_modify(|told| told.is_bootstrapping = founder.is_some());
            callers.retain(|_, called: &mut Instant| called.elapsed() < CALLERS_FOR);
            let answers = self.ask(&callers).await;
            if let Some((cluster, mut nodes)) = answers.cluster() {
                tracing::info!(%cluster, nodes = nodes.join(" "), "the node has found a cluster");
                nodes.retain(|node| !self.seeds.contains(node));
                if let Some(founder) = founder {
                    self.refuse(founder, &answers.to_string());
                }
                return Heading { cluster, nodes, founder: None };
            }
            if let Some(founder) = founder.take() {
                let Some(why) = answers.against_founding(founder.despite_silence) else {
                    let cluster = ClusterId(rand::random_range(1..=u64::MAX));
                    tracing::info!(%cluster, "the node founds a cluster, as an operator has asked");
                    return Heading { cluster, nodes: Vec::new(), founder: Some(founder) };
                };
                self.refuse(founder, &why);
            }
            teller.tell(self.reason(&answers));
            founder = next_founder(&mut calls, &mut callers).await;
        }
    }

    /// Asks the seeds and the callers for their clusters.
    async fn ask(&self, callers: &BTreeMap<String, Instant>) -> Answers {
        let place = |address: &String, is_seed| Place { address: address.clone(), is_seed };
        let seeds = self.seeds.iter().map(|seed| place(seed, true));
        let callers = callers.keys().filter(|caller| !self.seeds.contains(caller));
        let places = seeds.chain(callers.map(|caller| place(caller, false)));
        let asked: Vec<_> = places.map(|place| self.ask_at(place)).collect();
        Answers(join_all(asked).await)
    }

    async fn ask_at(&self, place: Place) -> (Place, Heard) {
        let heard = match identify(&place.address, None, self.tls).await {
            Ok(welcome) if welcome.node == self.store.id => Heard::Itself,
            Ok(welcome) => Heard::Cluster(welcome.cluster),
            Err(closed) => self.heard(closed),
        };
        (place, heard)
    }

    fn heard(&self, closed: Closed) -> Heard {
        match closed {
            Closed::Handshake(HandshakeError::Refused(Refused::NoCluster {
                node,
                is_bootstrapping,
                ..
            })) => {
                if node == self.store.id {
                    Heard::Itself
                } else if is_bootstrapping {
                    Heard::Founds
                } else {
                    Heard::Waits
                }
            }
            Closed::Unreachable { why, .. } => Heard::Silent(why.to_string()),
            other @ (Closed::Handshake(_)
            | Closed::Insecure { .. }
            | Closed::Ended
            | Closed::Silent(_)
            | Closed::Undecodable(_)) => Heard::Silent(other.to_string()),
        }
    }

    /// For what the node waits, and what an operator can do.
    fn reason(&self, answers: &Answers) -> String {
        let name = &self.store.name;
        let address = &self.address;
        let reason = format!("{name} has an empty store and waits for a cluster: {answers}");
        if answers.against_founding(true).is_some() {
            return reason;
        }
        format!("{reason}. To found a new cluster, run once, at one node: cartwheel init {address}")
    }

    fn refuse(&self, founder: Founder, why: &str) {
        let why = format!("nothing was founded: {why}");
        tracing::warn!(why, "an operator has asked for a cluster");
        let node = self.store.id;
        let refused = Refused::NoCluster { node, is_bootstrapping: false, why };
        founder.answer(Answer::Refused(refused));
    }
}

/// Takes calls until it is time for the next round of questions. Returns the operator who wants a
/// cluster founded, if one has called.
async fn next_founder(
    calls: &mut mpsc::Receiver<Call>,
    callers: &mut BTreeMap<String, Instant>,
) -> Option<Founder> {
    let taking = async {
        while let Some(call) = calls.recv().await {
            match call {
                Call::Founder(founder) => return Some(founder),
                Call::Member { address } => {
                    if callers.len() < CALLERS || callers.contains_key(&address) {
                        callers.insert(address, Instant::now());
                    }
                }
            }
        }
        None
    };
    timeout(PAUSE, taking).await.unwrap_or(None)
}

/// Tells for what the node waits: callers, the pages, and the log when the reason changes.
struct Teller<'a> {
    tell: watch::Sender<Told>,
    pages: &'a Pages,
    logged: Option<(String, Instant)>,
}

impl Teller<'_> {
    fn tell(&mut self, why: String) {
        self.tell.send_replace(Told { why: why.clone(), is_bootstrapping: false });
        self.pages.wait_for(why.clone());
        let is_known = self
            .logged
            .as_ref()
            .is_some_and(|(logged, at)| *logged == why && at.elapsed() < LOG_AGAIN);
        if !is_known {
            tracing::warn!("{why}");
            self.logged = Some((why, Instant::now()));
        }
    }
}
