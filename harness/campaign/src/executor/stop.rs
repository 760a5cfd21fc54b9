//! The stop signal: ends a campaign early, on ctrl-c or after a failure.

use std::{pin::pin, sync::Arc};

use futures::{
    FutureExt,
    channel::oneshot::{self, Receiver, Sender},
    future::{Either, Shared, select},
};
use parking_lot::Mutex;

/// A stop signal. Clones share it.
#[derive(Clone, Debug)]
pub struct Stop {
    /// Dropped to request the stop.
    sender: Arc<Mutex<Option<Sender<()>>>>,
    requested: Shared<Receiver<()>>,
}

impl Default for Stop {
    fn default() -> Self {
        let (sender, receiver) = oneshot::channel();
        Self { sender: Arc::new(Mutex::new(Some(sender))), requested: receiver.shared() }
    }
}

impl Stop {
    /// Requests the stop.
    pub fn request(&self) {
        self.sender.lock().take();
    }

    /// Whether the stop was requested.
    pub fn is_requested(&self) -> bool {
        self.sender.lock().is_none()
    }

    /// Waits until the stop is requested.
    pub async fn requested(&self) {
        let _ = self.requested.clone().await;
    }

    /// Waits for `work`; returns `None` if the stop is requested first.
    pub async fn unless<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        match select(self.requested.clone(), pin!(work)).await {
            Either::Left(_) => None,
            Either::Right((done, _)) => Some(done),
        }
    }
}
