//! Decrees, ballots and votes.

use alloc::{sync::Arc, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    format::{
        DecodeError,
        mirror::{
            primitive::{Id128, Random64},
            reap::{self, Reaped},
            staged::{self, Staged},
        },
    },
    membership::{Ballot as LiveBallot, Decree as LiveDecree, Vote as LiveVote},
};

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Ballot {
    round: u64,
    proposer: Random64,
}

#[derive(Deserialize, Serialize)]
pub(super) enum Decree<'a> {
    Joint {
        #[serde(borrow)]
        commands: Vec<Staged<'a>>,
        withdrawn: Vec<Id128>,
        reaped: Reaped,
    },
    Finish,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Vote<'a> {
    ballot: Ballot,
    #[serde(borrow)]
    decree: Decree<'a>,
}

pub(super) fn ballot(ballot: LiveBallot) -> Ballot {
    Ballot { round: ballot.round, proposer: Random64(ballot.proposer) }
}

pub(super) fn into_ballot(ballot: Ballot) -> LiveBallot {
    LiveBallot { round: ballot.round, proposer: ballot.proposer.0 }
}

pub(super) fn decree(decree: &LiveDecree) -> Decree<'_> {
    match decree {
        LiveDecree::Joint { commands, withdrawn, reaped } => Decree::Joint {
            commands: commands.iter().map(staged::staged).collect(),
            withdrawn: withdrawn.iter().map(|id| Id128(*id)).collect(),
            reaped: reap::reaped(*reaped),
        },
        LiveDecree::Finish => Decree::Finish,
    }
}

pub(super) fn into_decree(decree: &Decree<'_>) -> Result<LiveDecree, DecodeError> {
    Ok(match decree {
        Decree::Joint { commands, withdrawn, reaped } => LiveDecree::Joint {
            commands: commands.iter().map(staged::into_staged).collect::<Result<Arc<[_]>, _>>()?,
            withdrawn: withdrawn.iter().map(|id| id.0).collect(),
            reaped: reap::into_reaped(*reaped),
        },
        Decree::Finish => LiveDecree::Finish,
    })
}

pub(super) fn vote(vote: &LiveVote) -> Vote<'_> {
    Vote { ballot: ballot(vote.ballot), decree: decree(&vote.decree) }
}

pub(super) fn into_vote(vote: &Vote<'_>) -> Result<LiveVote, DecodeError> {
    Ok(LiveVote { ballot: into_ballot(vote.ballot), decree: into_decree(&vote.decree)? })
}
