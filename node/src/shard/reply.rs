//! Replies: responses on their way to a client, accounted in the memory budget.

use cartwheel_protocol::{format, request::Response};

use crate::load::memory::{Memory, Part, Reservation};

/// Minimum size of a response that counts against the memory budget, in bytes. Smaller responses
/// are bounded by the limit on requests in flight.
const COUNTED_FROM: usize = 16 << 10;

/// A response with its memory reservation, which is held until the response has been sent.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) response: Response,
    pub(crate) memory: Option<Reservation>,
}

impl Reply {
    /// Wraps a response. A large one reserves twice its size, because encoding and sending each
    /// need a second copy.
    pub(crate) fn counted(response: Response, memory: &Memory) -> Self {
        let bytes = format::response_size_hint(&response);
        let memory = (bytes >= COUNTED_FROM).then(|| memory.hold(Part::Responses, 2 * bytes));
        Self { response, memory }
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self { response, memory: None }
    }
}
