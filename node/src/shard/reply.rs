//! Replies: responses on their way to a client, accounted in the memory budget.

use cartwheel_protocol::{
    format,
    request::{Refusal, Response},
};

use crate::load::memory::{Memory, Reservation};

/// A response with its memory reservation, which is held until the response has been sent.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The response.
    pub(crate) response: Response,
    pub(crate) memory: Option<Reservation>,
}

impl Reply {
    /// Reserves the memory of a response, or replaces it by a refusal if it is large and does not
    /// fit. Only reads have large responses, so the refusal hides no effect.
    pub(crate) fn counted(response: Response, memory: &Memory) -> Self {
        let bytes = format::response_size_hint(&response);
        if !memory.admit_response(bytes) {
            return Response::Refused(Refusal::Overloaded).into();
        }
        Self { response, memory: memory.hold_response(bytes) }
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self { response, memory: None }
    }
}
