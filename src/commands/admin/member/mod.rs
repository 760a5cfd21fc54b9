//! `cartwheel member` and `cartwheel bucket`: changes to the cluster layout.
//!
//! Each command prints the plan of a change (which partitions move, and what is lost), stages it if
//! flags confirm every loss, and polls until it has been applied. A command that is repeated
//! follows the change that is under way. One whose change is refused after all withdraws it.

mod buckets;
mod follow;
mod loss;
mod settings;
mod show;
mod state;

use std::{collections::BTreeSet, time::Duration};

use cartwheel_args::{duration_in, unknown_name};
use cartwheel_client::{
    Client,
    members::{ChangePreview, Disposition, MemberStatus, Members, NewChange, StageError},
    verdict::{lost_majority, state_of},
};
use cartwheel_protocol::{
    id::{NodeId, Zone},
    ring::{Command, Member, StagedChange},
    wire_version::Formats,
};

pub(crate) use self::{
    buckets::{BucketArgs, bucket},
    settings::{Difference, differences},
};
use crate::{
    connect::{Target, block_on, failure},
    exit::{Exit, Failure},
    output,
};
use follow::{Awaited, Follower};
use loss::{ACCEPT_LOSS, FORCE, Loss, removes_member, unconfirmed};
use show::show_plan;
pub(crate) use show::{members_json, print_nodes};
use state::State;

/// Arguments of `cartwheel member`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel member list
  cartwheel member leave n3 --plan    # show what would move, and whether it fits
  cartwheel member leave n3           # wait until n3 has handed off its data
  cartwheel member replace n3 n5
  cartwheel member remove n3 --accept-loss

A node that is started with --seed and --join joins automatically. A change needs a majority of the
members. It needs --force if it leaves fewer members than a bucket's N or quorums, or if a node is
not known to have the disk space for what it receives; removing or replacing a dead member only
warns about disk space. After a timeout, repeat the command with node ids to follow its change.

Exit codes: 0 the change is complete, 1 it was refused or withdrawn, 2 it may be in progress.")]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(clap::Subcommand)]
enum MemberCommand {
    /// List the nodes and staged changes
    List {
        #[command(flatten)]
        target: Target,
    },
    /// Add a node that was started with --seed but without --join
    Join {
        /// Node name or id
        #[arg(value_name = "NODE")]
        member: String,
        /// Zone; required unless all members are in z1, the default
        #[arg(long)]
        zone: Option<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Decommission a live member, which hands off its data first
    Leave {
        /// Node name or id
        #[arg(value_name = "NODE")]
        member: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove dead or hung members without waiting for their data
    Remove {
        /// Node names or ids; name all dead members, or the change waits for the others
        #[arg(value_name = "NODE", required = true)]
        members: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Replace a member with a new node in the same zone; a live member hands off its data
    Replace {
        /// Member to replace
        old: String,
        /// New node
        new: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Change a member's weight, which determines its share of the data
    Weight {
        /// Node name or id
        #[arg(value_name = "NODE")]
        member: String,
        /// New weight
        weight: u32,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Change a member's zone
    Zone {
        /// Node name or id
        #[arg(value_name = "NODE")]
        member: String,
        /// Zone
        zone: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Give up the data of a draining former member whose disk is lost; needs --accept-loss
    Forget {
        /// Node name or id
        #[arg(value_name = "NODE")]
        member: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Cancel a change that is staged or in progress
    Withdraw {
        /// Id of the change, or a prefix of it (see `member list`)
        id: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Start using this release's wire version; older binaries are refused from then on
    FinalizeUpgrade {
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

/// Flags of every change.
#[derive(clap::Args)]
struct ChangeFlags {
    /// Show what would move or be lost, and whether the disks suffice; change nothing
    #[arg(long)]
    plan: bool,
    /// Proceed even if a dead node's data is lost, or writes will be on fewer nodes or zones
    #[arg(long)]
    accept_loss: bool,
    /// Proceed even if a node lacks disk space, or too few members remain for a bucket's N or
    /// quorums
    #[arg(long)]
    force: bool,
    /// How long to wait for completion
    #[arg(long, default_value = "10m", value_name = "DURATION",
        value_parser = duration_in("0s", "31d"))]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

impl MemberCommand {
    /// The flags of a change; for a command that changes nothing, its target.
    fn flags(&self) -> Result<&ChangeFlags, &Target> {
        match self {
            Self::List { target } => Err(target),
            Self::Join { flags, .. }
            | Self::Leave { flags, .. }
            | Self::Remove { flags, .. }
            | Self::Replace { flags, .. }
            | Self::Weight { flags, .. }
            | Self::Zone { flags, .. }
            | Self::Forget { flags, .. }
            | Self::FinalizeUpgrade { flags }
            | Self::Withdraw { flags, .. } => Ok(flags),
        }
    }

    /// The changes to stage, with ids for the nodes' names.
    fn changes(&self, all: &Members, flags: &ChangeFlags) -> Result<Vec<StagedChange>, Failure> {
        let id = |member: &String| find(all, member).map(|row| NodeId(row.node));
        let departing = |member: &String| find_departing(all, member).map(|row| NodeId(row.node));
        let command = match self {
            Self::List { .. } => return Ok(Vec::new()),
            Self::Join { member, zone, .. } => {
                Command::Join(seat(find(all, member)?, join_zone(all, zone.as_deref())?, 1))
            }
            Self::Leave { member, .. } => Command::Leave(departing(member)?),
            Self::Remove { members, .. } => {
                let nodes: BTreeSet<NodeId> =
                    members.iter().map(departing).collect::<Result<_, _>>()?;
                let remove = |node| flags.change(Command::Remove(node));
                return Ok(nodes.into_iter().map(remove).collect());
            }
            Self::Replace { old, new, .. } => replace(all, old, new)?,
            Self::Weight { member, weight, .. } => Command::Weight(id(member)?, *weight),
            Self::Zone { member, zone, .. } => {
                Command::Zone(id(member)?, Zone(zone.as_str().into()))
            }
            Self::Forget { member, .. } => Command::Forget(departing(member)?),
            Self::FinalizeUpgrade { .. } => Command::Upgrade(Formats::SUPPORTED.newest),
            Self::Withdraw { id, .. } => {
                return Ok(vec![StagedChange::Withdraw(change_id(all, id)?)]);
            }
        };
        Ok(vec![flags.change(command)])
    }
}

impl ChangeFlags {
    /// Returns the change that applies `command` with these flags.
    fn change(&self, command: Command) -> StagedChange {
        StagedChange::Change { command, accept_loss: self.accept_loss, force: self.force }
    }

    /// Returns the given flags that confirm a loss.
    fn confirmations(&self) -> Vec<&'static str> {
        let flags = [self.accept_loss.then_some(ACCEPT_LOSS), self.force.then_some(FORCE)];
        flags.into_iter().flatten().collect()
    }
}

/// Runs `cartwheel member`.
pub(crate) fn member(args: &MemberArgs) -> Result<Exit, Failure> {
    block_on(async {
        let flags = match args.command.flags() {
            Ok(flags) => flags,
            Err(target) => return list(target).await,
        };
        let (client, state) = State::fetch(&flags.target).await?;
        let members = &state.members;
        let changes = args.command.changes(members, flags)?;
        let loss = changes.iter().find_map(|change| Loss::of_forget(members, change.command()?));
        apply(&client, &state, changes, flags, loss, &flags.confirmations()).await
    })
}

/// Returns the node of that name or id. A shared name is refused, except that a member is preferred
/// to nodes that only wait to join.
pub(crate) fn find<'a>(members: &'a Members, node: &str) -> Result<&'a MemberStatus, Failure> {
    let mut named = namesakes(members, node)?;
    if named.iter().any(|row| members.lists(row.node)) {
        named.retain(|row| members.lists(row.node));
    }
    check_unique(&named)?;

    members.node(node).ok_or_else(|| {
        let known = members.rows.iter().filter(|row| row.status != "removed");
        let mut names: Vec<&str> = known.map(|row| row.name.as_str()).collect();
        names.dedup();
        Failure::arguments(unknown_name("node", node, &names))
    })
}

/// Like [`find`], but also finds a node that has left, so that its command can be repeated.
fn find_departing<'a>(members: &'a Members, node: &str) -> Result<&'a MemberStatus, Failure> {
    if members.node(node).is_none()
        && let Some(former) = members.rows.iter().find(|row| row.name == node)
    {
        return Ok(former);
    }
    find(members, node)
}

/// Returns the nodes with this name that are not removed. Fails if a draining node shares it,
/// because a repeated command would mean that node, and a new command the other.
fn namesakes<'a>(members: &'a Members, name: &str) -> Result<Vec<&'a MemberStatus>, Failure> {
    let named: Vec<_> =
        members.rows.iter().filter(|row| row.name == name && row.status != "removed").collect();
    if named.iter().any(|row| members.drains(row.node)) {
        check_unique(&named)?;
    }
    Ok(named)
}

/// Fails if a name could mean several nodes, and lists their ids.
fn check_unique(named: &[&MemberStatus]) -> Result<(), Failure> {
    let [first, _, ..] = named else { return Ok(()) };
    let choices: Vec<String> = named
        .iter()
        .map(|row| format!("{} ({}, at {})", NodeId(row.node), row.status, row.address))
        .collect();
    let name = &first.name;
    let choices = choices.join(" or ");
    Err(Failure::arguments(format!("several nodes are named {name}; use an id: {choices}")))
}

/// Returns the zone of a joining node. A guess could make one data centre count as two zones.
fn join_zone<'a>(all: &Members, given: Option<&'a str>) -> Result<&'a str, Failure> {
    let zones: BTreeSet<&str> = all.rows.iter().filter_map(|row| row.zone.as_deref()).collect();
    match given {
        Some(zone) => Ok(zone),
        None if zones.iter().all(|zone| *zone == "z1") => Ok("z1"),
        None => Err(Failure::arguments(format!(
            "--zone is required, because the cluster uses zones: {}",
            Vec::from_iter(zones).join(", ")
        ))),
    }
}

fn seat(row: &MemberStatus, zone: &str, weight: u32) -> Member {
    let name = row.name.as_str().into();
    let address = row.address.as_str().into();
    Member { id: NodeId(row.node), name, address, zone: Zone(zone.into()), weight }
}

/// A replacement, in which the new node takes the zone and the weight of the old one. If both have
/// the same name, their states tell them apart.
fn replace(all: &Members, old: &str, new: &str) -> Result<Command, Failure> {
    let mut successors = namesakes(all, new)?;
    let status =
        if successors.iter().any(|row| row.status == "joining") { "joining" } else { "up" };
    successors.retain(|row| row.status == status);
    check_unique(&successors)?;
    let new = successors.pop().map_or_else(|| find(all, new), Ok)?;

    // A removed namesake may be from an earlier replacement, so it does not show that this is done.
    let mut predecessors = namesakes(all, old)?;
    predecessors.retain(|row| row.node != new.node && all.lists(row.node));
    check_unique(&predecessors)?;
    let old = predecessors.pop().map_or_else(|| find_departing(all, old), Ok)?;

    let zone = old.zone.clone().unwrap_or_else(|| "z1".to_owned());
    let weight = old.weight.unwrap_or(1);
    Ok(Command::Replace { old: NodeId(old.node), new: seat(new, &zone, weight) })
}

/// Finds a staged or running change by the beginning of its id.
fn change_id(all: &Members, text: &str) -> Result<u128, Failure> {
    let running = all.view.iter().flat_map(|view| view.in_progress.iter().copied());
    let mut known: Vec<u128> = all.staged.iter().map(|change| change.id).chain(running).collect();
    known.sort_unstable();
    known.dedup();
    let text = text.trim_start_matches('#');
    let is_meant = |id: &&u128| format!("{id:032x}").starts_with(text);
    let meant: Vec<&u128> = known.iter().filter(is_meant).collect();
    match meant[..] {
        [id] if !text.is_empty() => Ok(*id),
        [] => Err(Failure::arguments(format!("no change with id {text} is pending"))),
        [..] => Err(Failure::arguments(format!("id prefix '{text}' matches several changes"))),
    }
}

/// Returns whether a node is suspected, and does not answer this command either.
async fn is_down(members: &Members, node: u64, target: &Target) -> Result<bool, Failure> {
    let Some(row) = members.row(node).filter(|row| row.is_suspected) else { return Ok(false) };
    Ok(state_of(row, &target.connecting()?, target.timeout).await.is_err())
}

/// Returns advice if the members that are not [down](is_down) cannot decide on a change.
async fn no_majority(members: &Members, target: &Target) -> Result<Option<String>, Failure> {
    let Some(view) = &members.view else { return Ok(None) };
    let is_trusted = |node: &u64| members.row(*node).is_none_or(|row| !row.is_suspected);
    if lost_majority(view, is_trusted).is_none() {
        return Ok(None);
    }
    let asking = view.voters.iter().map(async |node| {
        is_down(members, *node, target).await.map(|is_down| is_down.then_some(*node))
    });
    let down = futures::future::try_join_all(asking).await?;
    Ok(lost_majority(view, |node| !down.contains(&Some(*node))))
}

/// Stages the changes that the cluster lacks, and waits until all of them are complete. `loss` is
/// what they give up beyond what their plan shows.
async fn apply(
    client: &Client,
    state: &State,
    changes: Vec<StagedChange>,
    flags: &ChangeFlags,
    loss: Option<Loss>,
    confirmations: &[&str],
) -> Result<Exit, Failure> {
    // A withdrawal is worth staging: it takes effect when the majority is back.
    let withdraws = matches!(changes[..], [StagedChange::Withdraw(_)]);
    if !withdraws && let Some(why) = no_majority(&state.members, &flags.target).await? {
        return Err(Failure::new(Exit::Failed, why));
    }

    let mut missing = Vec::new();
    for change in &changes {
        let new = NewChange { skips_disk_check: flags.force, ..NewChange::new(change.clone()) };
        new.check().map_err(Failure::arguments)?;
        state.check_possible(change)?;
        if flags.plan || !change.command().is_some_and(|command| state.has_applied(command)) {
            missing.push(NewChange { id: state.pending_id(change).unwrap_or(new.id), ..new });
        }
    }
    // The plan of a running change would be empty, as if that were complete.
    if flags.plan || !missing.iter().all(|change| state.is_running(change.id)) {
        plan_and_stage(client, state, &missing, flags, loss, confirmations).await?;
    }
    if flags.plan {
        return Ok(Exit::Done);
    }

    let mut follower = Follower::new(client, state, &changes, flags);
    if missing.is_empty() {
        follower.show("the layout already has this change");
    }
    if let Awaited::Refused(refused) = follower.await_layout(&missing).await? {
        let why = format!("{}: {}", refused.text, refused.why);
        let own = own_ids(state, &missing);
        if own.contains(&refused.id) {
            return Err(withdraw(client, state, &own, flags, &why).await);
        }
        let advice = format!(
            "it was staged before this command, and may still take effect unless you run \
             `cartwheel member withdraw {:032x}`",
            refused.id
        );
        return Err(Failure::new(Exit::Unknown, format!("{why}; {advice}")));
    }
    for command in changes.iter().filter_map(StagedChange::command) {
        follower.await_handoff(command).await?;
    }
    Ok(Exit::Done)
}

/// Shows the plan and, without `--plan`, stages the changes together. They are refused unless
/// `confirmations` has the flag of every loss.
async fn plan_and_stage(
    client: &Client,
    state: &State,
    changes: &[NewChange],
    flags: &ChangeFlags,
    loss: Option<Loss>,
    confirmations: &[&str],
) -> Result<(), Failure> {
    let members = &state.members;
    let within = flags.target.timeout;
    let commands: Vec<&Command> = changes.iter().filter_map(|new| new.change.command()).collect();
    // A dry run comes first if a flag may be missing.
    let is_dry_run = flags.plan
        || unconfirmed(loss.as_slice(), confirmations).is_some()
        || !flags.force && removes_member(&commands);
    if flags.force && !is_dry_run {
        warn_about_skipped_check(client, changes, within).await;
    }

    let preview = match stage(client, changes, is_dry_run, within).await? {
        Ok(preview) => preview,
        Err(StageError::Refused { why, preview }) => {
            let losses = Loss::of_plan(&commands, &preview);
            show_plan(members, &preview, &losses, flags.target.json)?;
            let lost = unconfirmed(&losses, confirmations).map(|lost| format!("; {lost}"));
            return Err(Failure::new(Exit::Failed, why + &lost.unwrap_or_default()));
        }
        Err(error) => return Err(refusal(error)),
    };

    let mut losses = Vec::new();
    if !are_done(changes, &preview) {
        losses.extend(loss);
        losses.extend(Loss::of_plan(&commands, &preview));
    }
    show_plan(members, &preview, &losses, flags.target.json)?;
    warn_about_disks(preview.disk_problems());

    if is_dry_run && !flags.plan {
        if let Some(lost) = unconfirmed(&losses, confirmations) {
            return Err(Failure::new(Exit::Failed, format!("nothing was changed: {lost}")));
        }
        let staged = stage(client, changes, false, within).await?.map_err(refusal)?;

        // Another command may have taken a member out since the dry run.
        let own = own_ids(state, changes);
        if removes_member(&commands)
            && !own.is_empty()
            && !are_done(changes, &staged)
            && let Some(lost) = unconfirmed(&Loss::of_plan(&commands, &staged), confirmations)
        {
            return Err(withdraw(client, state, &own, flags, &lost).await);
        }
    }
    Ok(())
}

/// Returns the ids of the `changes` that this command has created, and does not merely follow.
fn own_ids(state: &State, changes: &[NewChange]) -> Vec<u128> {
    let own = changes.iter().filter(|new| state.pending_id(&new.change).is_none());
    own.map(|new| new.id).collect()
}

/// Withdraws this command's `own` changes, to which another change has caused `problem`. Returns
/// the failure that ends the command.
async fn withdraw(
    client: &Client,
    state: &State,
    own: &[u128],
    flags: &ChangeFlags,
    problem: &str,
) -> Failure {
    let withdrawal = |id: &u128| NewChange {
        skips_disk_check: true,
        ..NewChange::new(StagedChange::Withdraw(*id))
    };
    let withdrawals: Vec<_> = own.iter().map(withdrawal).collect();
    let withdrawn = async {
        stage(client, &withdrawals, false, flags.target.timeout).await?.map_err(refusal)?;
        let mut follower = Follower::new(client, state, &[], flags);
        follower.show("withdrawing this change, because another was made at the same time");
        match follower.await_layout(&withdrawals).await? {
            Awaited::Applied => Ok(()),
            Awaited::Refused(refused) => Err(Failure::new(Exit::Failed, refused.why)),
        }
    };

    let cause = format!("it coincided with another change; {problem}");
    let Err(why) = withdrawn.await else {
        return Failure::new(Exit::Failed, format!("the change was withdrawn: {cause}"));
    };
    output::warning(format_args!("the withdrawal came too late, or is not confirmed: {why}"));
    let ids: Vec<String> = own.iter().map(|id| format!("{id:032x}")).collect();
    let advice = format!("check `cartwheel member list` for {}", ids.join(", "));
    Failure::new(Exit::Unknown, format!("the change may take effect, but {cause}; {advice}"))
}

/// Stages the changes unless this is a dry run, and returns the node's answer.
async fn stage(
    client: &Client,
    changes: &[NewChange],
    is_dry_run: bool,
    timeout: Duration,
) -> Result<Result<ChangePreview, StageError>, Failure> {
    client.stage(changes.to_vec(), is_dry_run, timeout).await.map_err(|error| {
        if error.is_definite() {
            return failure(error);
        }
        let hint = "the change may still have been staged; check `cartwheel member list`";
        let ids: Vec<String> = changes.iter().map(|change| format!("{:032x}", change.id)).collect();
        Failure::new(Exit::Unknown, format!("{error}; {hint} for {}", ids.join(", ")))
    })
}

fn refusal(error: StageError) -> Failure {
    let is_invalid = matches!(error, StageError::Invalid(_));
    Failure::new(if is_invalid { Exit::BadArguments } else { Exit::Failed }, error)
}

/// Returns whether the newest layout, which may not be active yet, reflects all of `changes`.
fn are_done(changes: &[NewChange], preview: &ChangePreview) -> bool {
    changes.iter().all(|change| {
        preview.change(change.id).is_some_and(|change| change.disposition == Disposition::Done)
    })
}

/// Warns of what the disk check would refuse, since a forced change is staged without it.
async fn warn_about_skipped_check(client: &Client, changes: &[NewChange], timeout: Duration) {
    warn_about_disks(match client.stage(changes.to_vec(), true, timeout).await {
        Ok(Ok(plan)) => plan.disk_problems(),
        Ok(Err(why)) => Some(format!("the disks were not checked: {why}")),
        Err(why) => Some(format!("the disks were not checked: {why}")),
    });
}

fn warn_about_disks(problems: Option<String>) {
    if let Some(problems) = problems {
        output::warning(problems);
    }
}

async fn list(target: &Target) -> Result<Exit, Failure> {
    let client = target.connect().await?;
    let members = client.members(target.timeout).await.map_err(failure)?;
    if target.json {
        output::json(&members_json(&members))?;
        return Ok(Exit::Done);
    }
    let view = members.view.as_ref().map_or("none", |view| view.id.as_str());
    output::line(format!("view {view}, as seen by {}", members.name));
    print_nodes(&members);
    for change in &members.staged {
        output::line(format!("staged {:032x} {}: {}", change.id, change.text, change.why));
    }
    for id in members.view.iter().flat_map(|view| &view.in_progress) {
        output::line(format!("in progress {id:032x}"));
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests;
