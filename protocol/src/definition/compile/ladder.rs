//! Derives the levels of a ladder (hops and spans) from its windows.
//!
//! A ladder stores an entity's aggregates as tiles, each for one slice of time. Each level has tiles of one length, its
//! hop, and keeps them for its span.
//! For example, a level with a hop of 1m and a span of 1h covers the last hour with one tile per minute.
//!
//! Windows are processed from the finest hop to the coarsest. A window that existing levels cover needs no new level.
//! The hop of a new level must be a multiple of the previous one, so that its tiles are merges of whole finer tiles.

use crate::diagnostics::errors::ErrorCollector;
use crate::diagnostics::location::TextLocation;
use crate::limits;
use crate::plan::LadderLevel;
use crate::time::Span;

/// The old end, or tail edge, of a window that a ladder must cover.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowRequirement {
    /// How far back the window reaches.
    pub(super) span: Span,
    pub(super) hop: Span,
    /// The term for the hop in error messages.
    pub(super) noun: &'static str,
    /// Location of the window.
    pub(super) at: TextLocation,
    /// Location of the hop, if it is explicit.
    pub(super) hop_at: Option<TextLocation>,
}

/// The term for the hop of a rolling window.
pub(super) const HOP: &str = "hop";

/// The levels that cover all of `wanted`. Reports incompatible hops.
pub(super) fn levels(wanted: &[WindowRequirement], errors: &mut ErrorCollector) -> Option<Vec<LadderLevel>> {
    let step = limits::EVALUATION_TIME_STEP;
    let mut wanted = wanted.to_vec();
    wanted.sort_by_key(|window| (window.hop, window.span, window.at));

    let mut levels: Vec<LadderLevel> = Vec::new();
    // Evaluation times are rounded to the step, so the newest tiles must be at least as fine.
    match wanted.first() {
        // The finest hop divides the step, so its own level is fine enough.
        Some(finest) if step.0 % finest.hop.0 == 0 => {}
        Some(finest) if finest.hop.0 % step.0 != 0 => {
            let message = format!(
                "the {} {} must divide {step} or be a multiple of it; write, for example, 1s, {step} or 1m",
                finest.noun, finest.hop
            );
            errors.add(finest.hop_at.unwrap_or(finest.at), message);
            return None;
        }
        // The finest hop is a multiple of the step, or there is no window: add a first level for the newest events.
        _ => levels.push(LadderLevel { hop: step, span: Span(0) }),
    }

    // The window that determined the last level, for the location of an error.
    let mut level_origin: Option<WindowRequirement> = None;
    for window in wanted {
        if let Some(last) = levels.last_mut() {
            if last.covers(window.span, window.hop) {
                continue;
            }
            if window.hop == last.hop {
                last.span = window.span;
                level_origin = Some(window);
                continue;
            }
            if window.hop.0 % last.hop.0 != 0 {
                // Point at a hop that the user has written, if either window has one.
                let earlier_hop_at = level_origin.and_then(|earlier| earlier.hop_at);
                let at = window.hop_at.or(earlier_hop_at).unwrap_or(window.at);
                errors.add(at, incompatible_hop_message(&window, last.hop));
                return None;
            }
        }

        // Spans never decrease from level to level, even if this window is only coarser and not longer.
        let span = levels.last().map_or(window.span, |last| last.span.max(window.span));
        levels.push(LadderLevel { hop: window.hop, span });
        level_origin = Some(window);
    }
    Some(levels)
}

fn incompatible_hop_message(window: &WindowRequirement, finer_hop: Span) -> String {
    if window.noun == HOP {
        format!(
            "the hop {} of window {} is not a multiple of the hop {} of a shorter window of this view; use hops that divide each other, for example 5s, 1m, 30m",
            window.hop, window.span, finer_hop
        )
    } else {
        format!(
            "the {} {} is not a multiple of {}, the hop of another window of this view; write a multiple, or define it in another view",
            window.noun, window.hop, finer_hop
        )
    }
}
