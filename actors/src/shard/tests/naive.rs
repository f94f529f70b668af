//! Computes the expected result of a read directly from the events, without pages or tiles.

use std::collections::BTreeMap;

use ethnum::{I256, U256};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::limits::{EVALUATION_TIME_STEP, EXACT_ROWS_MAX, RAW_ROWS_MAX};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{
    CalendarUnit, CalendarWindow, ExactLimits, ExponentialDecay, FeaturePlan, LadderLevel, MeasureType, Operator,
    OperatorArgument, Plan, SessionWindow, VarianceKind, Window, WindowShift,
};
use featuregrid_protocol::row::{Position, text_word};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};

use super::support::{ShardTestEvent, ShardTestLog, text_of};
use crate::aggregate::{
    AnswerSpec, CollectionItem, CollectionKind, MeasureAccumulator, SumOfSquares, answer, compare_with_baseline, decay,
    moments, ratio,
};
use crate::window::AsOf;

/// Next offset by partition.
pub(super) type NaiveOffsets = BTreeMap<u32, u64>;

#[derive(Debug, PartialEq)]
pub(super) struct ExpectedReading {
    pub(super) evaluation_time: Timestamp,
    pub(super) edge: EdgePrecision,
    pub(super) readings: Vec<FeatureReading>,
}

pub(super) fn t_max(log: &ShardTestLog, v: &NaiveOffsets) -> Timestamp {
    v.iter().map(|(partition, next)| log.max_before(*partition, *next)).max().unwrap_or(Timestamp::MIN)
}

/// `begins` maps (ladder, column, partition) to the first offset that the column counts.
pub(super) fn read(
    plan: &Plan,
    log: &ShardTestLog,
    v: &NaiveOffsets,
    key: u8,
    as_of: AsOf,
    begins: &dyn Fn(usize, usize, u32) -> u64,
) -> ExpectedReading {
    let view = &plan.views[0];
    let t_max = t_max(log, v);
    let visible = log
        .partitions
        .values()
        .flatten()
        .filter(|event| event.key == Some(key) && event.offset < v.get(&event.partition).copied().unwrap_or(0))
        .filter(|event| !log.is_duplicate(event));
    let mut events: Vec<&ShardTestEvent> = visible.collect();
    events.sort_by_key(|event| (event.ts, event.partition, event.offset));
    let in_ladder = |ladder: usize, event: &ShardTestEvent| event.offset >= begins(ladder, 0, event.partition);
    let newest = events.iter().filter(|event| (0..view.ladders.len()).any(|l| in_ladder(l, event))).map(|e| e.ts).max();
    let newest_tiled = (0..view.ladders.len())
        .flat_map(|ladder| {
            let rows: Vec<&&ShardTestEvent> = events.iter().filter(|event| in_ladder(ladder, event)).collect();
            let oldest_raw = rows.len().saturating_sub(RAW_ROWS_MAX);
            let edge = t_max - plan.sources[0].slack_exact();
            let tiled = rows.iter().enumerate().filter(|(at, event)| *at < oldest_raw || event.ts < edge);
            tiled.map(|(_, event)| event.ts).collect::<Vec<_>>()
        })
        .max();
    let (requested, at) = match as_of {
        AsOf::At(at) => (at, at),
        AsOf::Lookup(time) => (time.at, time.at),
        AsOf::Now { clock } => match newest {
            Some(newest) if newest <= clock + plan.sources[0].max_skew => (clock, clock.max(newest + Span(1))),
            _ => (clock, clock),
        },
    };
    if at < t_max - plan.sources[0].slack {
        let readings =
            view.features.iter().map(|feature| null_reading(plan, feature, ValueStatus::OutOfRange)).collect();
        return ExpectedReading { evaluation_time: requested, edge: EdgePrecision::Exact, readings };
    }
    let settled = |at: Timestamp| match newest_tiled.is_some_and(|tiled| tiled >= at) {
        true => (at.floor(EVALUATION_TIME_STEP), EdgePrecision::Rounded),
        false => (at, EdgePrecision::Exact),
    };
    let (evaluation_time, edge) = settled(at);
    let before = (at - Span(1) >= t_max - plan.sources[0].slack).then(|| settled(at - Span(1)));
    let leaves_out = view.features.iter().any(|feature| feature.shift == WindowShift::Current);
    let is_rounded = |(_, edge)| edge == EdgePrecision::Rounded;
    let edge = if leaves_out && before.is_some_and(is_rounded) { EdgePrecision::Rounded } else { edge };
    let seen_from = |shift: WindowShift| match (shift, before) {
        (WindowShift::Current, Some((before, _))) => before,
        (WindowShift::Back(back), _) => evaluation_time - back,
        _ => evaluation_time,
    };
    // Whether the hop that contains the window's start has too many rows to store them individually.
    let is_crowded = |ladder: usize, window: Window, shift: WindowShift| {
        let Window::Exact { span, hop } = window else { return false };
        let begin = (seen_from(shift) - span).floor(hop);
        let about = events.iter().filter(|event| begin <= event.ts && event.ts < begin + hop);
        about.filter(|event| in_ladder(ladder, event)).count() > EXACT_ROWS_MAX
    };
    let edges = |ladder: usize, window: Window, shift: WindowShift| {
        let from = seen_from(shift);
        let is_back = matches!(shift, WindowShift::Back(_));
        match window {
            Window::Lifetime | Window::LastN { within: None, .. } => (Timestamp::MIN, from),
            Window::LastN { within: Some(LadderLevel { hop, span }), .. } => ((from - span).floor(hop), from),
            Window::Exact { span, .. } if !is_crowded(ladder, window, shift) => (from - span, from),
            Window::Exact { span, hop } => ((from - span).floor(hop), from),
            Window::Rolling { span, hop } => ((from - span).floor(hop), if is_back { from.floor(hop) } else { from }),
            Window::Calendar { calendar, is_complete: false } => (unit_start(calendar, from), from),
            Window::Calendar { calendar, is_complete: true } => {
                let end = unit_start(calendar, from);
                (unit_start(calendar, end - Span::TICK), end)
            }
            Window::Session { session, is_last } => {
                let rows = events.iter().filter(|event| in_ladder(ladder, event));
                session_bounds(session, is_last, from, rows.map(|event| event.ts))
            }
            Window::Tumbling { span } => (from.floor(span), from),
            Window::Decay(ExponentialDecay { half_life }) => (from.floor(half_life) - Span(47 * half_life.0), from),
            Window::Complete { span, every, ago } => {
                let end = from.floor(every) - ago;
                (end - span, end)
            }
        }
    };
    // Whether an event just before the lookback limit could belong to the session.
    let is_cut = |feature: &FeaturePlan, window: Window| match window {
        Window::Session { session: SessionWindow { gap, within, hop }, .. } => {
            let (start, end) = edges(feature.ladder, window, feature.shift);
            start < end && start - ((seen_from(feature.shift) - within).floor(hop) - Span::TICK) <= gap
        }
        _ => false,
    };
    let within = |ladder: usize, column: usize, window: Window, shift: WindowShift| {
        let (start, end) = edges(ladder, window, shift);
        let rows = events.iter().filter(move |event| start <= event.ts && event.ts < end);
        rows.filter(move |event| event.offset >= begins(ladder, column, event.partition))
    };
    let found = view.ladders.iter().enumerate().any(|(ladder, plan)| {
        let longest = plan.longest().map(|LadderLevel { span, hop }| match plan.exact {
            true => Window::Exact { span, hop },
            false => Window::Rolling { span, hop },
        });
        let windows = longest.into_iter().chain(plan.lifetime.then_some(Window::Lifetime));
        windows.into_iter().any(|window| within(ladder, 0, window, WindowShift::Nothing).next().is_some())
    });
    let shown = |feature: &FeaturePlan, value, status, inexact_input| {
        let null_reading = null_reading(plan, feature, status);
        let baseline = feature.operator.baseline().map(|baseline| baseline.window);
        let windows = || [feature.window].into_iter().chain(baseline);
        let partial_coverage = null_reading.partial_coverage || windows().any(|window| is_cut(feature, window));
        let rounded = windows().any(|window| is_crowded(feature.ladder, window, feature.shift));
        FeatureReading { value, inexact_input, partial_coverage, rounded, ..null_reading }
    };
    let readings = view.features.iter().map(|feature| {
        if !found {
            return null_reading(plan, feature, ValueStatus::NotFound);
        }
        if feature.shift == WindowShift::Current && before.is_none() {
            return null_reading(plan, feature, ValueStatus::OutOfRange);
        }
        let measure = &view.measures[view.ladders[feature.ladder].columns[feature.column].measure];
        let original = measure.id.0 - 100;
        let rows = within(feature.ladder, feature.column, feature.window, feature.shift)
            .filter(|e| e.present >> original & 1 == 1);
        let is_bad = |event: &&&ShardTestEvent| measure.value.is_some() && event.bad >> original & 1 == 1;
        let (bad, mut good): (Vec<&&ShardTestEvent>, Vec<&&ShardTestEvent>) = rows.partition(is_bad);
        // The rows are in the total order.
        good.drain(..feature.window.last_n().map_or(0, |n| good.len().saturating_sub(n.into())));
        let items = measure.items();
        let times: Vec<Timestamp> = good.iter().map(|event| event.ts).collect();
        if CollectionKind::of(feature.operator.accumulators(items), ExactLimits::DEFAULT).next().is_some() {
            let baseline = feature.operator.baseline().map(|baseline| baseline.window);
            let beside = baseline.into_iter().flat_map(|window| {
                within(feature.ladder, feature.column, window, feature.shift).filter(|e| e.present >> original & 1 == 1)
            });
            let (worse, better): (Vec<&&ShardTestEvent>, Vec<&&ShardTestEvent>) = beside.partition(is_bad);
            let moments = baseline.map(|window| {
                let end = edges(feature.ladder, window, feature.shift).1;
                weighed(feature.operator.decay(window), end, &better, original as usize)
            });
            let reading = collected(feature, items, &good, original as usize, moments.as_ref());
            let FeatureReading { value, status, .. } = reading;
            return shown(feature, value, status, !(bad.is_empty() && worse.is_empty()));
        }
        let end = edges(feature.ladder, feature.window, feature.shift).1;
        let value = match feature.operator.argument() {
            _ if feature.operator.is_decayed() => decayed(feature, end, items, &good, original as usize),
            OperatorArgument::Number | OperatorArgument::Any | OperatorArgument::Bool => {
                let mut ordered: Vec<(_, i128)> = good
                    .iter()
                    .map(|event| {
                        ((event.ts, event.partition, event.offset), i128::from(event.numbers[original as usize]))
                    })
                    .collect();
                ordered.sort_unstable();
                let numbers: Vec<i128> = ordered.into_iter().map(|(_, number)| number).collect();
                compute(feature.operator, items, &numbers)
            }
            OperatorArgument::Rows => compute_from_times(feature, end, &times),
        };
        let status = if value == Value::Null { ValueStatus::NullValue } else { ValueStatus::Present };
        shown(feature, value, status, !bad.is_empty())
    });
    ExpectedReading { evaluation_time, edge, readings: readings.collect() }
}

/// The start of a calendar unit in a fixed-offset zone, from October 1969 to April 1970.
fn unit_start(calendar: CalendarWindow, t: Timestamp) -> Timestamp {
    let hour = Span::seconds(3600);
    let day = Span(24 * hour.0);
    let ahead = match calendar.zone.name() {
        "UTC" => Span(0),
        "Asia/Tokyo" => Span(9 * hour.0),
        other => unreachable!("no plan here has {other}"),
    };
    let there = t + ahead;
    let unit_start = match calendar.unit {
        CalendarUnit::Hour => there.floor(hour),
        CalendarUnit::Day => there.floor(day),
        // The first Monday of 1970 was the fifth.
        CalendarUnit::Week => (there - Span(4 * day.0)).floor(Span(7 * day.0)) + Span(4 * day.0),
        CalendarUnit::Quarter | CalendarUnit::Year => unreachable!("these have ladders of their own"),
        CalendarUnit::Month => {
            // October 1969 to April 1970: (first day since the epoch, length in days).
            let months = [(-92, 31), (-61, 30), (-31, 31), (0, 31), (31, 28), (59, 31), (90, 30)];
            let months = months.map(|(first, days)| (first * day.0, days * day.0));
            let of_it = |(first, length): &(i64, i64)| (*first..first + length).contains(&there.0);
            Timestamp(months.into_iter().find(of_it).expect("a month that is known").0)
        }
    };
    unit_start - ahead
}

/// The bounds of the open or last closed session, from rows in time order.
fn session_bounds(
    session: SessionWindow,
    is_last: bool,
    from: Timestamp,
    rows: impl Iterator<Item = Timestamp>,
) -> (Timestamp, Timestamp) {
    let SessionWindow { gap, within, hop } = session;
    let mut sessions: Vec<(Timestamp, Timestamp)> = Vec::new();
    for ts in rows.filter(|ts| *ts < from && (from - within).floor(hop) <= *ts) {
        match sessions.last_mut() {
            Some((_, last)) if ts - *last <= gap => *last = ts,
            _ => sessions.push((ts, ts)),
        }
    }
    let open = sessions.pop_if(|(_, last)| from - *last <= gap);
    match (is_last, open, sessions.pop()) {
        (false, Some((first, _)), _) => (first, from),
        (true, _, Some((first, last))) => (first, last + gap),
        _ => (from, from),
    }
}

fn null_reading(plan: &Plan, feature: &FeaturePlan, status: ValueStatus) -> FeatureReading {
    let column = plan.views[0].ladders[feature.ladder].columns[feature.column];
    let partial_coverage = column.since.0 > 0;
    FeatureReading { value: Value::Null, status, inexact_input: false, partial_coverage, rounded: false }
}

fn compute_from_times(feature: &FeaturePlan, end: Timestamp, times: &[Timestamp]) -> Value {
    let first = times.iter().min();
    let last = times.iter().max();
    let seconds = |micros: i64| Value::Decimal { unscaled: i128::from(micros), scale: 6 };
    let mean = |micros: i64, of: usize| Value::Float(ratio::nearest(micros.into(), of as u128 * 1_000_000));
    match (feature.operator, first.zip(last)) {
        (Operator::Count, _) => Value::Int(times.len() as i128),
        (Operator::Rate, _) => feature.window.span().map_or(Value::Null, |span| {
            Value::Float(ratio::nearest(times.len() as i128 * 1_000_000, span.0.unsigned_abs().into()))
        }),
        (Operator::TimeSinceFirst, Some((first, _))) => seconds(end.0 - first.0),
        (Operator::TimeSinceLast, Some((_, last))) => seconds(end.0 - last.0),
        (Operator::MeanGap, Some((first, last))) if times.len() > 1 => mean(last.0 - first.0, times.len() - 1),
        _ => Value::Null,
    }
}

/// Computes a decayed feature row by row. Weights and rounding are tested separately.
fn decayed(
    feature: &FeaturePlan,
    end: Timestamp,
    items: MeasureType,
    rows: &[&&ShardTestEvent],
    measure: usize,
) -> Value {
    let Some(decay) = feature.window.decay() else { return Value::Null };
    let total = weighed(Some(decay), end, rows, measure);
    let plain = AnswerSpec {
        operator: feature.operator,
        items,
        span: None,
        decay: Some(decay),
        default: None,
        field: None,
        limits: ExactLimits::DEFAULT,
    };
    answer(&plain, &total, None, end).value
}

/// The totals of the rows at the window's end, with decay weights if given.
fn weighed(
    decay: Option<ExponentialDecay>,
    end: Timestamp,
    rows: &[&&ShardTestEvent],
    measure: usize,
) -> MeasureAccumulator {
    let mut total = MeasureAccumulator { n: rows.len() as u64, ..MeasureAccumulator::default() };
    for event in rows {
        let number = event.numbers[measure];
        total.sum += i128::from(number);
        total.squares = total.squares.plus(SumOfSquares::of(number));
        if let Some(decay) = decay {
            let since = end.floor(decay.half_life) - event.ts.floor(decay.half_life);
            let left = I256::from(decay::weight(decay, event.ts)) << (47 - since.0 / decay.half_life.0) as u32;
            total.weights += left;
            total.weighted += left * I256::from(number);
            total.weighted_squares += left.as_u256() * U256::from(number.unsigned_abs()).pow(2);
        }
    }
    total
}

/// Computes a feature by collecting the rows one by one. Collections and baseline comparison are tested separately.
fn collected(
    feature: &FeaturePlan,
    items: MeasureType,
    rows: &[&&ShardTestEvent],
    measure: usize,
    baseline: Option<&MeasureAccumulator>,
) -> FeatureReading {
    let mut collection =
        CollectionKind::of(feature.operator.accumulators(items), ExactLimits::DEFAULT).next().unwrap().empty();
    for event in rows {
        let number = event.numbers[measure];
        let text = (items == MeasureType::Texts).then(|| text_of(number));
        let position = Position { partition: PartitionId(event.partition), offset: event.offset };
        let word = text.as_deref().map_or(number, text_word);
        collection.add(&CollectionItem { ts: event.ts, position, word, text: text.as_deref() });
    }
    let operator = feature.operator;
    let decay = feature.operator.decay(feature.window);
    let plain =
        AnswerSpec { operator, items, span: None, decay, default: None, field: None, limits: ExactLimits::DEFAULT };
    let counted = MeasureAccumulator { n: rows.len() as u64, ..MeasureAccumulator::default() };
    match baseline {
        Some(baseline) => compare_with_baseline(&plain, &counted, &collection, baseline),
        None => answer(&plain, &counted, Some(&collection), Timestamp(0)),
    }
}

/// `numbers` must be in the total order.
fn compute(operator: Operator, items: MeasureType, numbers: &[i128]) -> Value {
    let domain = items.domain();
    let number = |unscaled| match items {
        MeasureType::Numbers(NumericDomain::Int) => Value::Int(unscaled),
        MeasureType::Numbers(NumericDomain::Decimal(scale)) => Value::Decimal { unscaled, scale },
        MeasureType::Bools => Value::Bool(unscaled != 0),
        MeasureType::Texts | MeasureType::WideDecimals(_) | MeasureType::Records => unreachable!("texts are collected"),
    };
    let sum = numbers.iter().sum::<i128>();
    let n = numbers.len() as u64;
    // Rounding is tested separately against big integers; this checks only the operands.
    let variance = |divisor| {
        let squares = numbers
            .iter()
            .map(|number| SumOfSquares::of(*number as i64))
            .fold(SumOfSquares::default(), SumOfSquares::plus);
        moments::variance(
            &MeasureAccumulator { n, sum, squares, ..MeasureAccumulator::default() },
            divisor,
            domain.scale(),
        )
    };
    match operator {
        Operator::Sum => number(sum),
        Operator::Variance(VarianceKind::Sample) | Operator::Stddev(VarianceKind::Sample) if n < 2 => Value::Null,
        _ if n == 0 => Value::Null,
        Operator::Min | Operator::All => numbers.iter().min().copied().map_or(Value::Null, number),
        Operator::Max | Operator::Any => numbers.iter().max().copied().map_or(Value::Null, number),
        Operator::First => numbers.first().copied().map_or(Value::Null, number),
        Operator::Last => numbers.last().copied().map_or(Value::Null, number),
        Operator::Mean => Value::Float(ratio::nearest(sum, u128::from(n) * 10u128.pow(domain.scale().into()))),
        Operator::Variance(VarianceKind::Population) => Value::Float(variance(n)),
        Operator::Variance(VarianceKind::Sample) => Value::Float(variance(n - 1)),
        Operator::Stddev(VarianceKind::Population) => Value::Float(variance(n).sqrt()),
        Operator::Stddev(VarianceKind::Sample) => Value::Float(variance(n - 1).sqrt()),
        Operator::Count | Operator::TimeSinceFirst | Operator::TimeSinceLast | Operator::MeanGap | Operator::Rate => {
            unreachable!("{operator:?} looks at rows")
        }
        _ => unreachable!("{operator:?} reads what was collected"),
    }
}
