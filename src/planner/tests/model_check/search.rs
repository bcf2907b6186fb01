//! Visits every state that a cluster can reach, and lets the controller act in each of them.
//!
//! In each state the controller may see everything, or miss a member, or find no quorum. It may see the objects of
//! Kubernetes as they were before the last change and the members as they are now, or the other way round. A request
//! may be late: it is decided in one state and arrives in any later one. That also covers a second controller, and a
//! crash: the controller keeps nothing between rounds, so one that starts again decides like one that never stopped.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt::{self, Write};
use std::hash::{BuildHasherDefault, Hasher};

use crate::actions::ModelAction;
use crate::disasters::Disaster;
use crate::faults::Fault;
use crate::model::{Claim, Mark, Model, Move, Owner, Pod};
use crate::observer::{self, BlindSpot, Observer};
use crate::promises;
use crate::rules::Rules;

/// No fair run needs more rounds.
const ROUNDS: usize = 100;

const SPLIT: &str = "a second cluster was founded while the first one has data";

/// The number of faults that one path through the states may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FaultBudget {
    pub scales: u8,
    pub faults: u8,
    /// Requests that arrive late.
    pub late: u8,
    pub disasters: u8,
    /// Requests for a new volume.
    pub moves: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    model: Model,
    fault_budget: FaultBudget,
    flight: Option<ModelAction>,
}

/// A transition that the controller does not cause.
#[derive(Clone, Copy)]
enum Change {
    Move(Move),
    Fault(Fault),
}

#[derive(Clone, Copy)]
enum Event {
    Start,
    Happens(Change),
    Strikes(Disaster),
    /// The controller decides, and its request arrives at once.
    Acts(ModelAction),
    /// The same, after this change, and from facts that are partly older.
    ActsOnOldFacts(Change, ModelAction),
    Sends(ModelAction),
    Arrives(ModelAction),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Move(step) => write!(f, "{step:?}"),
            Self::Fault(fault) => write!(f, "fault {fault:?}"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start => f.write_str("start"),
            Self::Happens(change) => change.fmt(f),
            Self::Strikes(disaster) => write!(f, "disaster {disaster:?}"),
            Self::Acts(model_action) => write!(f, "controller: {model_action:?}"),
            Self::ActsOnOldFacts(change, model_action) => {
                write!(f, "{change}; controller, from old facts: {model_action:?}")
            }
            Self::Sends(model_action) => write!(f, "controller sends {model_action:?}"),
            Self::Arrives(model_action) => write!(f, "{model_action:?} arrives late"),
        }
    }
}

/// A bug of the controller, and how it came about.
#[derive(Debug)]
pub struct Counterexample {
    pub what: String,
    pub trace: String,
}

pub struct Search {
    rules: Rules,
    observer: Observer,
    seen: HashMap<State, (State, Event), Fast>,
    queue: VecDeque<State>,
    /// From here, a fair run ends well.
    ends_well: HashSet<Model, Fast>,
}

type Fast = BuildHasherDefault<FastHasher>;

/// The default hasher would take half of the time.
#[derive(Default)]
pub struct FastHasher(u64);

impl Hasher for FastHasher {
    fn finish(&self) -> u64 {
        self.0 ^ self.0 >> 32
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u8(*byte));
    }

    fn write_u8(&mut self, number: u8) {
        self.write_u64(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    fn write_isize(&mut self, number: isize) {
        self.write_u64(number as u64);
    }
}

impl Search {
    pub fn new(rules: Rules) -> Self {
        Self {
            rules,
            observer: Observer::new(rules.is_node_lost),
            seen: HashMap::default(),
            queue: VecDeque::new(),
            ends_well: HashSet::default(),
        }
    }

    /// Returns the number of states.
    pub fn run(mut self, start: Model, fault_budget: FaultBudget) -> Result<usize, Counterexample> {
        let start = State {
            model: start,
            fault_budget,
            flight: None,
        };
        self.seen.insert(start, (start, Event::Start));
        self.queue.push_back(start);
        while let Some(state) = self.queue.pop_front() {
            self.visit(&state).map_err(|what| Counterexample {
                trace: self.trace(state),
                what,
            })?;
        }
        Ok(self.seen.len())
    }

    fn visit(&mut self, state: &State) -> Result<(), String> {
        let State {
            model,
            fault_budget,
            flight,
        } = *state;
        if model.is_split {
            return Err(SPLIT.to_owned());
        }
        if model.may_lose_writes() {
            return Err("voters without an acknowledged write can elect a leader".to_owned());
        }
        self.check_fair_run(model)?;
        let world = self.observer.observe(&model, &model, BlindSpot::default());
        let wants = (self.rules.decide)(&world).map(ModelAction::from);
        promises::check(&self.rules, &model, &world, wants.is_none())?;
        for step in model.moves() {
            if let Some(next) = model.after(step) {
                self.change(state, wants, Change::Move(step), next, fault_budget)?;
            }
        }
        for fault in Fault::all() {
            let mut left = fault_budget;
            let kind = match fault {
                Fault::Scale(_) | Fault::NewTemplate => &mut left.scales,
                Fault::RequestMove(_) => &mut left.moves,
                _ => &mut left.faults,
            };
            let Some(less) = kind.checked_sub(1) else { continue };
            *kind = less;
            if let Some(next) = fault.inject(&model) {
                self.change(state, wants, Change::Fault(fault), next, left)?;
            }
        }
        if let Some(disasters) = fault_budget.disasters.checked_sub(1) {
            for disaster in Disaster::all() {
                if let Some(next) = disaster.inject(&model, &self.rules) {
                    self.reach(
                        state,
                        Event::Strikes(disaster),
                        next,
                        FaultBudget {
                            disasters,
                            ..fault_budget
                        },
                    );
                }
            }
        }
        if let Some(model_action) = flight
            && let Some(next) = model_action.apply(&model)
        {
            let arrived = State { flight: None, ..*state };
            self.reach_from(state, Event::Arrives(model_action), State { model: next, ..arrived });
        }
        self.act(state, wants)
    }

    fn decide(&self, kube: &Model, members: &Model, blind: BlindSpot) -> Option<ModelAction> {
        (self.rules.decide)(&self.observer.observe(kube, members, blind)).map(ModelAction::from)
    }

    /// `wants`: what the controller decides from all facts.
    fn act(&mut self, state: &State, wants: Option<ModelAction>) -> Result<(), String> {
        let State {
            model,
            fault_budget,
            flight,
        } = *state;
        let mut decided = vec![wants];
        if model.has_quorum() {
            decided.push(self.decide(&model, &model, BlindSpot::TO_QUORUM));
        }
        for ordinal in Model::ordinals().filter(|ordinal| model.model_slots[*ordinal as usize].runs()) {
            decided.push(self.decide(&model, &model, BlindSpot::to(ordinal)));
        }
        let mut done = Vec::new();
        for (place, model_action) in decided.into_iter().enumerate() {
            let sees_all = place == 0;
            let Some(model_action) = model_action else { continue };
            if done.contains(&model_action) {
                continue;
            }
            done.push(model_action);
            if let Some(wrong) = model_action.is_wrong(&model) {
                return Err(format!("{model_action:?}: {wrong}"));
            }
            match model_action.apply(&model) {
                Some(next)
                    if model.has_majority()
                        && !next.has_majority()
                        && !matches!(model_action, ModelAction::DeletePod(_)) =>
                {
                    return Err(format!("{model_action:?} costs the quorum"));
                }
                Some(next) => self.reach(state, Event::Acts(model_action), next, fault_budget),
                None if sees_all => return Err(format!("{model_action:?} is refused, again and again")),
                None => {}
            }
            if let Some(late) = fault_budget.late.checked_sub(1)
                && flight.is_none()
                && sees_all
            {
                let sent = State {
                    fault_budget: FaultBudget { late, ..fault_budget },
                    flight: Some(model_action),
                    ..*state
                };
                self.reach_from(state, Event::Sends(model_action), sent);
            }
        }
        Ok(())
    }

    /// Something changes, perhaps while the controller reads objects and members one after the other. `desired`: what
    /// it decides from the facts before.
    fn change(
        &mut self,
        before: &State,
        desired: Option<ModelAction>,
        change: Change,
        now: Model,
        fault_budget: FaultBudget,
    ) -> Result<(), String> {
        self.reach(before, Event::Happens(change), now, fault_budget);
        let old = &before.model;
        let same_objects = observer::objects_are_same(old, &now);
        let same_members = observer::members_are_same(old, &now);
        let decided = match (same_objects, same_members) {
            (true, _) | (_, true) => [desired, None],
            _ => [(old, &now), (&now, old)].map(|(kube, members)| self.decide(kube, members, BlindSpot::default())),
        };
        for model_action in decided.into_iter().flatten() {
            if model_action.is_wrong(old).is_some()
                && let Some(wrong) = model_action.is_wrong(&now)
            {
                return Err(format!(
                    "{model_action:?}, from facts before and after {change}: {wrong}"
                ));
            }
            let next = model_action
                .survives(old, &now)
                .then(|| model_action.apply(&now))
                .flatten();
            if let Some(next) = next {
                self.reach(before, Event::ActsOnOldFacts(change, model_action), next, fault_budget);
            }
        }
        Ok(())
    }

    fn reach(&mut self, from: &State, event: Event, model: Model, fault_budget: FaultBudget) {
        let flight = from
            .flight
            .filter(|model_action| model_action.survives(&from.model, &model));
        self.reach_from(
            from,
            event,
            State {
                model,
                fault_budget,
                flight,
            },
        );
    }

    fn reach_from(&mut self, from: &State, event: Event, to: State) {
        if let Entry::Vacant(entry) = self.seen.entry(to) {
            entry.insert((*from, event));
            self.queue.push_back(to);
        }
    }

    /// Without further faults, and with all facts, the cluster must come to what the user wants.
    fn check_fair_run(&mut self, start: Model) -> Result<(), String> {
        let mut way = Vec::new();
        let mut model = start;
        while way.len() < ROUNDS {
            while let Some(next) = model.moves().find_map(|step| model.after(step)) {
                model = next;
            }
            if model.is_split {
                return Err(SPLIT.to_owned());
            }
            if self.ends_well.contains(&model) {
                break;
            }
            way.push(model);
            let Some(model_action) = self.decide(&model, &model, BlindSpot::default()) else {
                let mut timeout = Model::ordinals().map(Fault::StopWaitExpires);
                if let Some(next) = timeout
                    .find_map(|end| end.inject(&model))
                    .or_else(|| model.after_advice())
                {
                    model = next;
                    continue;
                }
                is_as_desired(&model).map_err(|what| format!("a fair run ends with {what}:\n{model:#?}"))?;
                break;
            };
            model = model_action
                .apply(&model)
                .ok_or_else(|| format!("{model_action:?} is refused in a fair run"))?;
        }
        if way.len() == ROUNDS {
            return Err("a fair run does not end".to_owned());
        }
        self.ends_well.extend(way);
        Ok(())
    }

    fn trace(&self, mut state: State) -> String {
        let mut events = Vec::new();
        while let Some((before, event)) = self
            .seen
            .get(&state)
            .filter(|(_, event)| !matches!(event, Event::Start))
        {
            events.push(event);
            state = *before;
        }
        let mut text = String::new();
        for event in events.iter().rev() {
            let _ = writeln!(text, "  {event}");
        }
        text
    }
}

fn is_as_desired(model: &Model) -> Result<(), &'static str> {
    let desired = model.desired();
    let is_users = !matches!(model.owner, Owner::User { before_raise: Some(_) });
    let pods = Model::ordinals()
        .filter(|ordinal| model.model_slots[*ordinal as usize].pod != Pod::Absent)
        .count();
    if desired == 0 {
        return if pods == 0 {
            Ok(())
        } else {
            Err("pods although none is wanted")
        };
    }
    // The data are lost, and only a user can decide what to do.
    if model.is_beyond_repair() {
        return Ok(());
    }
    let is_member = |ordinal: u8| {
        let model_slot = &model.model_slots[ordinal as usize];
        model.is_voter(ordinal) && model.is_alive(ordinal) && model_slot.is_current && model_slot.claim == Claim::Bound
    };
    if !model.has_quorum() {
        Err("no quorum")
    } else if !(0..desired).all(is_member) {
        Err("a member that is missing or has an old pod")
    } else if model.rows.iter().flatten().count() != desired as usize {
        Err("too many members")
    } else if model.replicas != desired || pods != desired as usize || !is_users {
        Err("too many pods")
    } else if desired >= 3 && model.model_slots.iter().any(|model_slot| model_slot.must_move) {
        Err("a member that has not moved")
    } else if model
        .model_slots
        .iter()
        .any(|model_slot| model_slot.mark == Some(Mark::Present))
    {
        Err("a marked volume that stays")
    } else {
        Ok(())
    }
}
