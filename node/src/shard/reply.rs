//! Replies: responses on their way to a client, accounted in the memory budget.

use cartwheel_protocol::{format, request::Response};

use crate::load::memory::{Held, Memory, Part};

/// Size in bytes from which a response is counted. Smaller ones are bounded by their number.
const COUNTED_FROM: usize = 16 << 10;

/// A response, and its bytes in the node's budget until the client has it.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) response: Response,
    pub(crate) memory: Option<Held>,
}

impl Reply {
    /// Counts a response twice if it is large: it is there once more while it is encoded, and while
    /// it is written.
    pub(crate) fn counted(response: Response, memory: &Memory) -> Self {
        let bytes = format::response_size_hint(&response);
        let memory = (bytes >= COUNTED_FROM).then(|| memory.hold(Part::Answers, 2 * bytes));
        Self { response, memory }
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self { response, memory: None }
    }
}
