//! Generates random sequences of plans, as successive definitions changes would produce them.
//!
//! This file draws sources, views, ladders and windows. `measures` draws what they aggregate, `request_values` what
//! reads send, and `formulas` the derived features.

mod formulas;
mod measures;
mod request_values;

use std::sync::Arc;

use featuregrid_protocol::erasure::ErasureList;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::ids::{ControlIndex, SourceId, ViewId};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{
    AccumulatorSet, CalendarUnit, CalendarWindow, ColumnPlan, ConstantValue, ExponentialDecay, FeaturePlan, FieldKind,
    FieldPlan, JoinKey, LadderLevel, LadderPlan, LatePolicy, LatenessClock, Measure, Operator, Plan, ReadingVersion,
    ResultType, SessionWindow, SourcePlan, UndatedPolicy, ViewPlan, Window, WindowShift,
};
use featuregrid_protocol::plan::{MissingPolicy, SourceKind};
use featuregrid_protocol::shared::SharedVec;
use featuregrid_protocol::time::{Span, Timestamp};

use self::measures::{filter, fits, of_fields, operators};
pub use self::request_values::draw_request_values;
use super::log::CaseParameters;
use crate::random::RandomStream;

/// A hop that aligns with the calendar units of every time zone.
const QUARTER: Span = Span::seconds(900);

/// Three plans, each the successor of the one before, for a log of this extent.
#[must_use]
pub fn draw(random: &mut RandomStream, extent: &CaseParameters) -> Vec<Arc<Plan>> {
    let sources: Vec<SourcePlan> = (0..=random.below(2)).map(|at| source(at, extent, random)).collect();
    let mut views: Vec<ViewPlan> = Vec::new();
    let user = ("user", JoinKey::Field(0));
    let kind = ("kind", JoinKey::Field(2));
    let computed = ("name", JoinKey::Computed(of_fields("lower(user) + coalesce(kind, '')")));
    let computed_or_none = if random.chance(300) { Vec::new() } else { vec![computed] };
    for (at, keys) in [vec![user.clone()], vec![kind, user], computed_or_none].into_iter().enumerate() {
        views.push(ViewPlan {
            id: ViewId(at as u64 + 1),
            name: format!("view_{at}"),
            entity: format!("entity_{at}"),
            source: SourceId(at.min(sources.len() - 1) as u16),
            keys: keys.into_iter().map(|(name, key)| (name.to_owned(), key)).collect(),
            filter: filter(random),
            measures: vec![measures::ALL_ROWS].into(),
            max_age: None,
            missing: MissingPolicy::NotFound,
            derived: SharedVec::default(),
            request: Vec::new(),
            ladders: Vec::new(),
            features: SharedVec::default(),
            backfilled: None,
            table: None,
            is_label: false,
        });
    }
    let mut plan = Plan {
        index: ControlIndex(0),
        project: "p".into(),
        sources: sources.into(),
        views: views.into(),
        services: SharedVec::default(),
        coverage: Vec::new(),
        sinks: Vec::new(),
        joined_views: SharedVec::default(),
        row_views: Vec::new(),
        backfills: Default::default(),
        erasures: ErasureList::default(),
        metadata: Default::default(),
    };
    let mut plans = Vec::new();
    for index in 0..3 {
        plan.index = ControlIndex(index);
        if index > 0 && random.chance(200) {
            // A definitions change may enable or disable event ids.
            let id = &mut plan.sources[0].event_id;
            *id = if id.is_some() { None } else { Some(FieldPlan::plain("event_id", &["id"], None)) };
        }
        for view in &mut plan.views {
            if index > 0 && random.chance(300) {
                remove_measure(view, random);
            }
            add_measures(view, plan.index, random);
            if index == 0 || random.chance(500) {
                add_ladder(view, plan.index, extent, random);
            }
            if index > 0 {
                change_columns(view, plan.index, random);
            }
            draw_features(view, random);
            request_values::declare(view, random);
            formulas::derive(view, random);
            view.max_age = random.chance(500).then(|| Span::millis(random.between(1, 30_000)));
            view.missing =
                if view.features.len().is_multiple_of(3) { MissingPolicy::Empty } else { MissingPolicy::NotFound };
        }
        plans.push(Arc::new(plan.clone()));
    }
    plans
}

/// Sources share their fields and differ in their rules of time.
fn source(at: u64, extent: &CaseParameters, random: &mut RandomStream) -> SourcePlan {
    let allowed_lateness = lateness(Span::seconds(5 + at as i64), extent, random);
    SourcePlan {
        name: format!("source_{at}"),
        topic: format!("topic_{at}"),
        format: Default::default(),
        fields: vec![
            FieldPlan::plain("user", &["payload", "user"], None),
            FieldPlan::plain("amount", &["payload", "amount"], Some(FieldKind::Number(NumericDomain::Decimal(2)))),
            FieldPlan::plain("kind", &["kind"], None),
            FieldPlan::plain("vip", &["payload", "vip"], Some(FieldKind::Bool)),
            FieldPlan::plain("shop", &["payload", "shop"], None),
        ]
        .into(),
        reading: ReadingVersion::One,
        event_timestamp: FieldPlan::plain("event_timestamp", &["ts"], None),
        event_id: random.chance(800).then(|| FieldPlan::plain("event_id", &["id"], None)),
        allowed_lateness,
        explode: None,
        max_skew: Span::seconds(5),
        slack: allowed_lateness + Span::seconds(random.between(0, 10)),
        lateness_clock: LatenessClock::ALL[random.below(2) as usize],
        late_policy: LatePolicy::default(),
        undated: UndatedPolicy::default(),
        level: Default::default(),
        dedup_window: None,
        push: featuregrid_protocol::plan::PushPlan::default(),
        past: Default::default(),
        kind: SourceKind::Events,
    }
}

/// Draws an allowed lateness from `least` up to twice the longest window.
fn lateness(least: Span, extent: &CaseParameters, random: &mut RandomStream) -> Span {
    match random.below(3) {
        0 => least,
        _ if extent.behind <= least => least,
        1 => Span(random.between(least.0, extent.behind.0)),
        _ => Span(extent.longest.0.saturating_mul(2).max(least.0)),
    }
}

/// Adds a few measures. Each is added to all existing ladders from `index` on.
fn add_measures(view: &mut ViewPlan, index: ControlIndex, random: &mut RandomStream) {
    for added in measures::draw(random) {
        if view.measures.iter().any(|measure| measure.id == added.id) {
            continue;
        }
        let measure = view.measures.len();
        for ladder in &mut view.ladders {
            ladder.columns.push(ColumnPlan { measure, accumulators: keeps(&added, random), since: index });
            let decayed = decayed(ladder, &added, random);
            ladder.columns.extend(decayed.map(|keeps| ColumnPlan { measure, accumulators: keeps, since: index }));
        }
        view.measures.push(added);
    }
}

/// Draws the aggregates of a column: all, or those that a few operators need.
fn keeps(measure: &Measure, random: &mut RandomStream) -> AccumulatorSet {
    let most = if random.chance(500) { 1000 } else { 400 };
    let needed: Vec<AccumulatorSet> =
        operators(measure, random).map(|operator| operator.accumulators(measure.items())).collect();
    let asked = needed.into_iter().filter(|_| random.chance(most)).fold(AccumulatorSet::NOTHING, AccumulatorSet::and);
    // A last-n window needs its rows even if no operator reads their values.
    asked.and(AccumulatorSet::last_rows(if random.chance(300) { random.between(1, 6) as u16 } else { 0 }))
}

/// Draws decayed aggregates that the ladder supports for a measure.
fn decayed(ladder: &LadderPlan, measure: &Measure, random: &mut RandomStream) -> Option<AccumulatorSet> {
    let hops = ladder.levels.iter().flat_map(|level| (1..=3).map(move |times| Span(level.hop.0 * times)));
    let decays = hops.map(|half_life| ExponentialDecay { half_life });
    let able: Vec<ExponentialDecay> =
        decays.filter(|of| ladder.covers(Window::Decay(*of), WindowShift::Nothing)).collect();
    let decay = random.pick(&able).copied().filter(|_| fits(Operator::DecayedCount, measure))?;
    let is_kept = random.chance(700);
    let weighted = if fits(Operator::DecayedSum, measure) && random.chance(800) {
        AccumulatorSet::WEIGHTED
    } else {
        AccumulatorSet::NOTHING
    };
    let squares = if weighted == AccumulatorSet::WEIGHTED && random.chance(700) {
        AccumulatorSet::WEIGHTED_SQUARES
    } else {
        weighted
    };
    // Needed for a decaying baseline.
    let numbers = if squares == AccumulatorSet::WEIGHTED_SQUARES && random.chance(500) {
        AccumulatorSet::QUANTILES
    } else {
        squares
    };
    is_kept.then(|| AccumulatorSet::WEIGHTS.and(weighted).and(squares).and(numbers).decaying(Some(decay)))
}

/// Adds columns as a new feature would, and drops aggregates as a removed feature would.
fn change_columns(view: &mut ViewPlan, index: ControlIndex, random: &mut RandomStream) {
    for ladder in &mut view.ladders {
        let measure = random.below(view.measures.len() as u64) as usize;
        let is_new = ladder.columns.iter().any(|column| column.measure == measure && column.since == index);
        if !is_new && random.chance(300) {
            let keeps = keeps(&view.measures[measure], random);
            ladder.columns.push(ColumnPlan { measure, accumulators: keeps, since: index });
        }
        for column in &mut ladder.columns {
            if column.accumulators.decay().is_none() && random.chance(150) {
                column.accumulators = column.accumulators.intersection(keeps(&view.measures[column.measure], random));
            }
        }
    }
}

fn remove_measure(view: &mut ViewPlan, random: &mut RandomStream) {
    let gone = random.below(view.measures.len() as u64) as usize;
    if gone == 0 {
        return;
    }
    view.measures.remove(gone);
    for ladder in &mut view.ladders {
        ladder.columns.retain(|column| column.measure != gone);
        ladder.columns.iter_mut().for_each(|column| column.measure -= usize::from(column.measure > gone));
    }
}

fn add_ladder(view: &mut ViewPlan, index: ControlIndex, extent: &CaseParameters, random: &mut RandomStream) {
    let second = Span::seconds(1);
    let five = Span::seconds(5);
    let level = |hop, span| LadderLevel { hop, span: Span::seconds(span) };
    let levels = match random.below(7) {
        0 => vec![level(second, 3), level(five, 20)],
        1 => vec![level(five, 0), level(Span::seconds(10), 30)],
        2 => vec![level(Span::millis(500), 2), level(second, 7), level(Span::seconds(20), 40)],
        3 => vec![level(five, 0), level(QUARTER, 64 * 86_400)],
        // Half-lives.
        4 => vec![level(second, 3), level(five, 3 * 47 * 5)],
        5 => vec![level(second, 2 * 47)],
        _ => vec![level(five, 0)],
    };
    let levels = if random.chance(400) { levels_up_to(extent.longest, random) } else { levels };
    let exact = levels.iter().any(|level| level.span > Span(0)) && random.chance(300);
    let lifetime = !exact && (levels.len() == 1 && random.chance(800) || random.chance(300));
    let column = |(measure, of)| ColumnPlan { measure, accumulators: keeps(of, random), since: index };
    let columns = (0..).zip(&view.measures).map(column).collect();
    let mut ladder = LadderPlan { levels, lifetime, exact, quarters: None, columns };
    for (measure, of) in (0..).zip(&view.measures) {
        let decayed = decayed(&ladder, of, random);
        ladder.columns.extend(decayed.map(|keeps| ColumnPlan { measure, accumulators: keeps, since: index }));
    }
    let kind = |ladder: &LadderPlan| (ladder.levels.clone(), ladder.lifetime, ladder.exact);
    let is_same_kind = |other: &LadderPlan| kind(other) == kind(&ladder);
    if !view.ladders.iter().any(is_same_kind) {
        view.ladders.push(ladder);
    }
}

/// Draws levels for windows of up to `longest`.
fn levels_up_to(longest: Span, random: &mut RandomStream) -> Vec<LadderLevel> {
    // Each hop divides the later ones, and the first few divide the rounding step of evaluation times.
    const HOPS_MS: [i64; 10] =
        [500, 1_000, 5_000, 10_000, 20_000, 60_000, 900_000, 1_800_000, 6 * 3_600_000, 86_400_000];
    let first = random.below(3) as usize;
    let mut levels: Vec<LadderLevel> = Vec::new();
    for (at, hop) in (0..).zip(HOPS_MS.map(Span::millis)).skip(first) {
        if at > first && (hop.0 * 2 > longest.0 || !random.chance(450)) {
            continue;
        }
        let before = levels.last().map_or(Span(0), |level: &LadderLevel| level.span);
        let most = (longest.0 / hop.0).clamp(1, 40);
        // Only the first level may have a span of zero, covering just the slack.
        let least =
            (before.0.div_euclid(hop.0) + i64::from(before.0.rem_euclid(hop.0) != 0)).max((at - first).min(1) as i64);
        let span = Span(hop.0 * random.between(least, least.max(most)));
        levels.push(LadderLevel { hop, span });
    }
    levels
}

/// Adds a random subset of the supported operators for each column and window, some with a default.
fn draw_features(view: &mut ViewPlan, random: &mut RandomStream) {
    view.features.clear();
    for (ladder, plan) in view.ladders.iter().enumerate() {
        for (column, column_plan) in plan.columns.iter().enumerate() {
            let Some(decay) = column_plan.accumulators.decay() else { continue };
            let operators = Operator::ALL.into_iter().filter(|operator| operator.is_decayed());
            let items = view.measures[column_plan.measure].items();
            for operator in operators
                .filter(|operator| column_plan.accumulators.has(operator.accumulators(items).decaying(Some(decay))))
            {
                for (window, shift) in
                    [WindowShift::Nothing, WindowShift::Current].map(|shift| (Window::Decay(decay), shift))
                {
                    let default = default(operator.result_type(items), random).filter(|_| random.chance(300));
                    let name = format!("{operator:?}_{ladder}_{column}_{shift:?}");
                    view.features.push(FeaturePlan {
                        name,
                        operator,
                        ladder,
                        column,
                        window,
                        shift,
                        default,
                        field: None,
                    });
                }
            }
        }
        let windows = windows(plan, random);
        for (window, shift) in windows.iter().copied() {
            // A baseline has the same shift as its feature.
            let beside: Vec<Window> =
                windows.iter().filter(|(_, other)| *other == shift).map(|(window, _)| *window).collect();
            for (column, column_plan) in plan.columns.iter().enumerate() {
                let measure = &view.measures[column_plan.measure];
                let has_length = !matches!(window, Window::Calendar { .. } | Window::Session { .. });
                let able = |operator: &Operator| {
                    let is_allowed = has_length || *operator != Operator::Rate;
                    let is_allowed = is_allowed && !(operator.is_ranked() && window.last_n().is_some());
                    is_allowed
                        && column_plan.accumulators.has(operator.accumulators_for_window(measure.items(), window))
                };
                // A decaying baseline is not among these windows, and supports any shift except an offset.
                let decay = column_plan
                    .accumulators
                    .decay()
                    .filter(|_| !matches!(shift, WindowShift::Back(_)))
                    .map(Window::Decay);
                let operators: Vec<Operator> = operators(measure, random).collect();
                for operator in operators {
                    let baseline = decay.or_else(|| random.pick(&beside).copied()).unwrap_or(window);
                    let operator = operator.with_baseline(baseline);
                    if !able(&operator) {
                        continue;
                    }
                    if !random.chance(450) {
                        continue;
                    }
                    let default = default(operator.result_type(measure.items()), random);
                    let field = measures::field(measure, random);
                    let default = default.filter(|_| field.is_none() && random.chance(300));
                    let name = format!("{operator:?}_{ladder}_{column}_{window:?}_{shift:?}");
                    view.features.push(FeaturePlan { name, operator, ladder, column, window, shift, default, field });
                }
            }
        }
    }
}

/// Draws a default of the feature's result type. Lists and counts are never null and have none.
fn default(answers: ResultType, random: &mut RandomStream) -> Option<ConstantValue> {
    let ResultType::Scalar(of) = answers else { return None };
    let domain = match of {
        ValueType::Bool => return Some(ConstantValue::Bool(random.chance(500))),
        ValueType::Timestamp => return Some(ConstantValue::Timestamp(Timestamp(random.between(0, 1 << 50)))),
        ValueType::Text => {
            return Some(ConstantValue::Text(["", "unknown", "\u{e9}"][random.below(3) as usize].into()));
        }
        ValueType::Int => NumericDomain::Int,
        ValueType::Decimal(scale) => NumericDomain::Decimal(scale),
        ValueType::Float => NumericDomain::Decimal(random.below(5) as u8),
    };
    Some(ConstantValue::Number { unscaled: random.between(-1000, 1000), domain })
}

/// Draws windows that a ladder supports, some without the current event and some with an offset.
fn windows(plan: &LadderPlan, random: &mut RandomStream) -> Vec<(Window, WindowShift)> {
    let mut windows = Vec::new();
    for LadderLevel { hop, span } in plan.levels.iter().copied().filter(|level| level.span > Span(0)) {
        if plan.exact {
            // Any length from the hop to the level's span.
            let shorter = Span(random.between(hop.0, span.0));
            let exact = [span, shorter].map(|span| Window::Exact { span, hop });
            windows.push((exact[0], WindowShift::Nothing));
            let more = [(exact[1], WindowShift::Nothing), (exact[0], WindowShift::Current)];
            windows.extend(more.into_iter().filter(|_| random.chance(400)));
            continue;
        }
        windows.push((Window::Rolling { span, hop }, WindowShift::Nothing));
        let back = Span(random.between(1, span.0 - 1));
        let shifts = [
            (Window::Rolling { span, hop }, WindowShift::Current),
            (Window::Rolling { span: Span(span.0 - back.0), hop }, WindowShift::Back(back)),
        ];
        windows.extend(shifts.into_iter().filter(|_| random.chance(400)));
    }
    for LadderLevel { hop, .. } in plan.levels.iter().copied() {
        let hops = |random: &mut RandomStream, most| Span(hop.0 * random.between(1, most));
        let every = hops(random, 3);
        let span = Span(every.0 * random.between(1, 4));
        let ago = Span(every.0 * random.between(0, 4));
        let series = (0..3).map(|nth| Window::Complete { span: every, every, ago: Span(every.0 * nth) });
        let drawn = [Window::Tumbling { span: every }, Window::Complete { span, every, ago }];
        for window in drawn.into_iter().chain(series) {
            let back = WindowShift::Back(Span(random.between(1, every.0 * 2)));
            let shift =
                [WindowShift::Nothing, WindowShift::Nothing, WindowShift::Current, back][random.below(4) as usize];
            let is_meant = !matches!((window, shift), (Window::Tumbling { .. }, WindowShift::Back(_)));
            if is_meant && plan.covers(window, shift) && random.chance(400) {
                windows.push((window, shift));
            }
        }
    }
    // Sessions require tiles that store the times of their rows.
    let has_times = plan.columns.first().is_some_and(|rows| rows.accumulators.has(AccumulatorSet::TIMES));
    for LadderLevel { hop, span } in plan.levels.iter().copied().filter(|level| has_times && level.span >= level.hop) {
        let gap = Span(random.between(hop.0, span.0.min(hop.0 * 3)));
        let session = SessionWindow { gap, within: Span(random.between(gap.0, span.0)), hop };
        for is_last in [false, true] {
            let shift = [WindowShift::Nothing, WindowShift::Nothing, WindowShift::Current][random.below(3) as usize];
            windows.extend(random.chance(600).then_some((Window::Session { session, is_last }, shift)));
        }
    }
    if plan.levels.iter().any(|level| level.hop >= QUARTER) {
        let drawn =
            (0..3).map(|_| (calendar(random), [WindowShift::Nothing, WindowShift::Current][random.below(2) as usize]));
        windows.extend(drawn.filter(|(window, shift)| plan.covers(*window, *shift)));
    }
    if plan.levels.len() == 1 && !plan.lifetime && !plan.exact {
        // The only window that a single level with a span of zero supports.
        windows.push((Window::Tumbling { span: plan.levels[0].hop }, WindowShift::Nothing));
    }
    if plan.lifetime {
        windows.push((Window::Lifetime, WindowShift::Nothing));
        windows.extend(random.chance(400).then_some((Window::Lifetime, WindowShift::Current)));
    }
    let reaching = plan.levels.iter().copied().filter(|level| level.span > Span(0)).map(Some);
    for within in reaching.chain([None]).collect::<Vec<_>>() {
        let n = if random.chance(150) { 70 } else { random.between(1, 6) as u16 };
        let window = Window::LastN { n, within };
        let shift = [WindowShift::Nothing, WindowShift::Nothing, WindowShift::Current][random.below(3) as usize];
        if plan.covers(window, shift) && random.chance(500) {
            windows.push((window, shift));
        }
    }
    windows
}

/// Draws a calendar window in a random time zone.
fn calendar(random: &mut RandomStream) -> Window {
    const PLACES: [&str; 6] =
        ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Asia/Kathmandu", "Pacific/Auckland"];
    let place = random.pick(&PLACES);
    let unit = random.pick(&CalendarUnit::SHORT);
    let calendar = place.zip(unit).and_then(|(place, unit)| CalendarWindow::new(*unit, place));
    let Some(calendar) = calendar else { unreachable!("every place of the list is there") };
    Window::Calendar { calendar, is_complete: random.chance(500) }
}
