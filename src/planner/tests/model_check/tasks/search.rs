//! Visits every state that a number of disturbances can reach.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use quorate_planner::facts::World;
use quorate_planner::plan::{Action, Plan};
use quorate_planner::reason::Reason;

use super::model::{Checked, Event, Model, SLOTS};
use super::users::Disturbance;

/// A cluster that is left alone comes to rest within so many steps.
const STEPS_MAX: usize = 200;

pub type Planner = fn(World) -> Plan;

#[derive(Clone, Copy, Debug)]
enum Step {
    Round,
    /// The controller crashes between the status and the action.
    HalfRound,
    LateRequestArrives,
    Event(Event),
    Disturbance(Disturbance),
}

pub struct Search<'a> {
    planner: Planner,
    disturbances: &'a [Disturbance],
    /// The state before each one, by their hashes.
    visited: HashMap<u64, Option<(u64, Step)>>,
    /// States that are known to end well.
    settled: HashSet<u64>,
}

fn hash(model: &Model) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(model)
}

impl<'a> Search<'a> {
    /// Returns the number of states, or the broken invariant with the steps that lead there.
    pub fn run(
        planner: Planner,
        start: Model,
        disturbances: &'a [Disturbance],
        budget: usize,
    ) -> Result<usize, String> {
        let mut search = Self {
            planner,
            disturbances,
            visited: HashMap::new(),
            settled: HashSet::new(),
        };
        let mut queue = VecDeque::from([(start, None)]);
        // The fewest disturbances first, so that each state needs only one visit.
        for left in (0..=budget).rev() {
            let mut disturbed = VecDeque::new();
            while let Some((model, origin)) = queue.pop_front() {
                let key = hash(&model);
                if search.visited.contains_key(&key) {
                    continue;
                }
                search.visited.insert(key, origin);
                for (step, next) in search
                    .expand(&model, left > 0)
                    .map_err(|what| search.report(&what, &model))?
                {
                    let target = if matches!(step, Step::Disturbance(_)) {
                        &mut disturbed
                    } else {
                        &mut queue
                    };
                    target.push_back((next, Some((key, step))));
                }
            }
            queue = disturbed;
        }
        Ok(search.visited.len())
    }

    fn report(&self, what: &str, model: &Model) -> String {
        let origins = std::iter::successors(self.visited[&hash(model)], |(before, _)| self.visited[before]);
        let mut steps: Vec<_> = origins.map(|(_, step)| step).collect();
        steps.reverse();
        format!("{what}\nafter {steps:?}\nin {model:?}")
    }

    fn expand(&mut self, model: &Model, may_disturb: bool) -> Result<Vec<(Step, Model)>, String> {
        model.check()?;
        self.settle(model.clone())?;
        let plan = (self.planner)(model.observe());
        let disturbances = self
            .disturbances
            .iter()
            .filter(|_| may_disturb)
            .copied()
            .map(Step::Disturbance);
        let mut all = Vec::new();
        for step in undisturbed(model).chain([Step::HalfRound]).chain(disturbances) {
            all.extend(take(model, &plan, step)?.map(|next| (step, next)));
        }
        Ok(all)
    }

    /// Leaves the cluster alone until nothing happens any more.
    fn settle(&mut self, mut model: Model) -> Checked {
        let mut path = Vec::new();
        while !self.settled.contains(&hash(&model)) {
            path.push(hash(&model));
            if path.len() > STEPS_MAX {
                return Err(format!("the controller never comes to rest: {model:?}"));
            }
            let plan = (self.planner)(model.observe());
            let next = undisturbed(&model).find_map(|step| take(&model, &plan, step).transpose());
            match next {
                Some(next) => model = next?,
                None => {
                    check_rest(&model, &plan).map_err(|what| format!("{what}: {plan:?}\nat rest in {model:?}"))?;
                    break;
                }
            }
        }
        self.settled.extend(path);
        Ok(())
    }
}

fn undisturbed(model: &Model) -> impl Iterator<Item = Step> {
    let events = Model::events()
        .filter(|event| model.is_possible(*event))
        .map(Step::Event);
    let late = model.late.as_ref().map(|_| Step::LateRequestArrives);
    events.chain(late).chain([Step::Round])
}

/// `None` if the step changes nothing.
fn take(model: &Model, plan: &Plan, step: Step) -> Result<Option<Model>, String> {
    let mut next = model.clone();
    match (step, &plan.action) {
        (Step::Event(event), _) => next.apply(event)?,
        (Step::HalfRound, _) | (Step::Round, None) => next.write_updates(&plan.updates),
        (Step::Round, Some(action)) => {
            next.write_updates(&plan.updates);
            next.send(action);
            next.execute(action.clone());
        }
        (Step::Disturbance(Disturbance::LateRequest), Some(action @ Action::Task(late))) => {
            next.write_updates(&plan.updates);
            next.send(action);
            next.late = Some(late.clone());
        }
        (Step::LateRequestArrives, _) => {
            let late = next.late.take().unwrap();
            next.execute_task(late);
        }
        (Step::Disturbance(disturbance), _) => next = model.disturbed(disturbance).unwrap_or(next),
    }
    next.normalise();
    Ok((next != *model).then_some(next))
}

/// Every task has ended, or waits for something that only the user can change, and says so.
fn check_rest(model: &Model, plan: &Plan) -> Checked {
    let is_whole = !model.has_lost_record && model.quorums(false).len() == 1;
    for update in &plan.updates {
        let may_wait = match update.progress.reason {
            Reason::ClusterHasData | Reason::AwaitsConfirmation | Reason::NoSurvivor => true,
            Reason::WaitsForPod => model.desired < SLOTS,
            Reason::WaitsForTask => {
                plan.updates
                    .iter()
                    .any(|other| other.progress.reason != Reason::WaitsForTask)
                    || model.desired == 0
            }
            Reason::Joining => !is_whole,
            _ => model.desired == 0 && update.progress.message.contains("scaled to zero"),
        };
        if !may_wait {
            return Err("a task never ends".to_owned());
        }
    }
    let binding = &model.binding;
    if model.desired > 0 && (binding.switch.is_some() || binding.is_suspended || binding.forced.is_some()) {
        return Err("the switch never ends".to_owned());
    }
    if plan.updates.is_empty() && plan.action.is_none() && !model.jobs.is_empty() {
        return Err("a Job pins its volume".to_owned());
    }
    Ok(())
}
