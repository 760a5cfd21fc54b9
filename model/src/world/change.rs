//! Layout changes in a world: when a planned decree may be made, which view each node has, and what
//! shards report of it.
//!
//! Members do not vote on decrees here: a plan lists them, and each may take effect whenever the
//! core allows it ([`crate::decrees`] explores the votes). Persisting a view and installing it in
//! the shards is a single action. A shard's reports remain valid even if its node fails.

use std::sync::Arc;

use cartwheel_protocol::{
    Compared, Input, Report, Timer, bucket::Spread, membership::may_finish, mutants::Mutant,
    view::View,
};

use crate::{
    budget::Budget,
    observer::{Observer, Witness},
    reduction::Reduction,
    world::{World, action::Action, plan::decrees::PlannedCommand, reap::ReapView},
};

impl World {
    /// The newest view of the cluster, decreed or bumped.
    pub(crate) fn newest(&self) -> &Arc<View> {
        self.view(self.newest_number())
    }

    pub(crate) fn newest_number(&self) -> u8 {
        let decreed = self.setup.decreed_views[usize::from(self.decreed)];
        self.bumped.last().map_or(decreed, |bumped| decreed.max(*bumped))
    }

    /// Whether the view with this number was decreed or bumped.
    fn exists(&self, view: u8) -> bool {
        let decrees = &self.setup.decreed_views[..=usize::from(self.decreed)];
        decrees.contains(&view) || self.bumped.contains(&view)
    }

    /// The view that a node's shards have adopted.
    pub(crate) fn view_of(&self, at: usize) -> Option<&Arc<View>> {
        Some(self.view(self.hosts[at].view?))
    }

    /// Whether every node has adopted the newest view, apart from lost ones and those that the view
    /// does not list.
    pub(crate) fn all_are_up_to_date(&self) -> bool {
        let newest = self.newest();
        let mut nodes = self.setup.nodes.iter().zip(&self.hosts);
        nodes.all(|(id, host)| {
            host.is_lost
                || host.view == Some(self.newest_number())
                || (host.view.is_none() && !newest.lists(*id))
        })
    }

    /// Lists the enabled decree, view adoptions and view bumps.
    pub(crate) fn list_changes(&self, actions: &mut Vec<Action>) {
        if self.may_decree() {
            actions.push(Action::Decree(self.decreed + 1));
        }
        for (at, host) in self.hosts.iter().enumerate().filter(|(_, host)| host.is_up()) {
            let lists = |view: &u8| self.setup.view(*view).lists(self.setup.nodes[at]);
            let newest = self.newest_number();
            let first = match host.view {
                Some(view) => Some(view + 1),
                None => (0..=newest).filter(|view| self.exists(*view)).find(lists),
            };
            let newer = first.into_iter().flat_map(|first| first..=newest);
            let newer = newer.filter(|view| self.exists(*view));
            actions.extend(newer.map(|view| Action::Adopt { node: at as u8, view }));
            if self.left(Budget::ViewBump) > 0 && self.next_bumped_view(at).is_some() {
                actions.push(Action::Bump(at as u8));
            }
        }
    }

    /// Returns the index of the view that a node would bump to, if a shard has requested a bump.
    pub(crate) fn next_bumped_view(&self, at: usize) -> Option<u8> {
        let host = &self.hosts[at];
        let wants = host.wants_above.is_some() && host.wants_above == host.view;
        let wants = wants || self.view_of_round(at).is_some();
        let view = self.view_of(at).filter(|_| wants)?;
        let bumped = self.setup.number_of(view.bumped(self.setup.nodes[at]).id())?;
        (!self.exists(bumped)).then_some(bumped)
    }

    /// Bumps a node's view, persists it and installs it in the shards.
    pub(crate) fn bump(&mut self, at: usize, observer: &mut dyn Observer) {
        let bumped = self.next_bumped_view(at).expect("a shard wants a newer view");
        match self.view_of_round(at) {
            Some(view) => {
                self.check_round(at, &view);
                let request = self.hosts[at].round_request.as_ref();
                if request.is_some_and(|request| view.reaped().floor < request.floor) {
                    observer.note(Witness::FloorLowered);
                }
                let view = Arc::new(view);
                self.reap_views.make_mut().push(ReapView { number: bumped, view });
                // Messages from an older view are refused, and their sender may crash before
                // retransmitting.
                self.mark_dirty();
            }
            None => {
                let reaped = self.view_of(at).map(|view| view.reaped()).unwrap_or_default();
                self.carry_rounds(bumped, reaped);
            }
        }
        let position = self.bumped.partition_point(|known| *known < bumped);
        self.bumped.insert(position, bumped);
        observer.note(Witness::ViewBumped);
        self.adopt(at, bumped, observer);
    }

    /// Whether the next planned decree may be made.
    fn may_decree(&self) -> bool {
        let Some(next) = self.setup.plan.decrees.get(usize::from(self.decreed)) else {
            return false;
        };
        let view = self.newest();
        let is_its_turn = next.after.is_none_or(|op| self.is_over(op));
        is_its_turn
            && match &next.commands {
                Some(commands) => commands.iter().all(|command| self.is_ready(*command)),
                None => {
                    let must = &self.setup.must_catch_up[usize::from(self.newest_number())];
                    let progress = |node| self.hosts[self.setup.index(node)].progress;
                    may_finish(view, must, progress)
                }
            }
    }

    /// Whether a command may be decreed. A node is forgotten once it has reported that it is
    /// drained or its disk is lost: operators never declare a node lost if it may return.
    fn is_ready(&self, command: PlannedCommand) -> bool {
        match command {
            PlannedCommand::Forget(node) => {
                let host = &self.hosts[usize::from(node)];
                let epoch = self.newest().id().epoch();
                host.is_lost || host.drained.is_some_and(|drained| drained.epoch() == epoch)
            }
            PlannedCommand::ReplaceLost { old, .. } => self.hosts[usize::from(old)].is_lost,
            PlannedCommand::Join(_)
            | PlannedCommand::Leave(_)
            | PlannedCommand::Replace { .. }
            | PlannedCommand::Address(_)
            | PlannedCommand::DeleteBucket
            | PlannedCommand::Spread(_)
            | PlannedCommand::Weight(..) => true,
        }
    }

    /// Makes the next planned decree.
    pub(crate) fn decree(&mut self, observer: &mut dyn Observer) {
        let was_joint = self.newest().next().is_some();
        let old_spread = self.spread_in(self.newest());
        // The core ensures that a decree preserves the results of completed reap rounds.
        let reaped = self.newest().reaped();
        self.decreed += 1;
        self.carry_rounds(self.setup.decreed_views[usize::from(self.decreed)], reaped);
        match (was_joint, self.newest().next().is_some()) {
            (true, true) => observer.note(Witness::Amended),
            (true, false) => observer.note(Witness::Changed),
            (false, _) => {}
        }
        if old_spread == Spread::Node && self.spread_in(self.newest()) == Spread::Zone {
            self.ghost.make_mut().is_spreading = true;
        }
        // New owners may be missing writes.
        self.mark_dirty();
    }

    /// Returns the bucket's spread in a view.
    pub(crate) fn spread_in(&self, view: &View) -> Spread {
        view.bucket(&self.setup.bucket.name).expect("buckets stay in the layout").spread
    }

    /// Returns what the durability of all acknowledged writes is counted in. A change to zones
    /// binds from the next quiet point on, and a change to nodes at once (rule Q3).
    pub(crate) fn promised_spread(&self) -> Spread {
        if self.ghost.is_spreading { Spread::Node } else { self.spread_in(self.newest()) }
    }

    /// Makes a change to zones binding if the world is quiet.
    pub(crate) fn maybe_promise_zones(&mut self, observer: &mut dyn Observer) {
        if self.ghost.is_spreading && self.is_quiet() {
            self.ghost.make_mut().is_spreading = false;
            if self.acknowledged().next().is_some() {
                observer.note(Witness::ZonesPromised);
            }
        }
    }

    /// A node saves a newer view, and its shards adopt it.
    pub(crate) fn adopt(&mut self, at: usize, number: u8, observer: &mut dyn Observer) {
        let saves = !Mutant::ViewNotPersisted.is_enabled();
        let view = self.view(number).clone();
        let host = self.hosts[at].make_mut();
        if saves || host.saved_view.is_none() {
            host.saved_view = Some(number);
        }
        self.install_view(at, view, observer);
        self.check_awaits_no_deleted_bucket(at);
    }

    /// Installs a view in a node's shards.
    pub(crate) fn install_view(&mut self, at: usize, view: Arc<View>, observer: &mut dyn Observer) {
        self.input(at, Input::View(view), observer);
        if self.reduces(Reduction::CountedHints) && self.hosts[at].timers.contains(&Timer::Handoff)
        {
            let turn = self.trial(at, Timer::Handoff);
            let is_counted = turn.host.replica.as_ref().is_some_and(|of| !of.is_counting_hints());
            if is_counted && turn.is_silent() {
                self.input(at, Input::Timeout(Timer::Handoff), observer);
            }
        }
    }

    /// Checks a shard's report and applies its cluster-wide consequences.
    pub(crate) fn report(&mut self, at: usize, report: &Report, observer: &mut dyn Observer) {
        self.check_report(at, report, observer);
        match report {
            Report::CaughtUp(view) => {
                let must = |view: u8| &self.setup.must_catch_up[usize::from(view)];
                let must = self.setup.number_of(*view).map(must);
                if must.is_some_and(|must| must.contains(&self.setup.nodes[at])) {
                    observer.note(Witness::CaughtUp);
                }
            }
            Report::Drained(_) => observer.note(Witness::Drained),
            Report::Compared { outcome: Compared::Differed(keys), .. } if *keys > 0 => {
                observer.note(Witness::TreesRepaired);
            }
            Report::Judged { fit: false } => observer.note(Witness::Unfit),
            Report::Reaped(_) => {
                observer.note(Witness::Reaped);
                // Owners drop reaped entries at different times, so they diverge temporarily.
                self.mark_dirty();
            }
            Report::Judged { fit: true }
            | Report::ReapEnded { .. }
            | Report::ComparedAll(_)
            | Report::Adopted(_)
            | Report::Corrupt(_)
            | Report::Reap { .. }
            | Report::Responded(_)
            | Report::Silent(_)
            | Report::Newer(_)
            | Report::Compared { .. } => {}
        }
    }
}
