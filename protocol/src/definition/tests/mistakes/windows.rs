//! Tests of invalid and incompatible windows.

use super::assert_feature_error;

#[test]
fn invalid_windows_are_reported() {
    for (features, want) in [
        ("a: { count: true, windows: 5m }", "15:34 feature `a`, `windows`: expected a list"),
        ("a: { count: true, windows: [] }", "15:34 feature `a`, `windows`: expected a list"),
        ("a: { count: true, windows: [60m, 1h] }", "15:40 feature `a`, `windows`: `1h` is the same window as `a_60m`"),
        ("a: { count: true, windows: [0s] }", "15:35 feature `a`, `windows`: a window must be longer than 0"),
        (
            "a: { count: true, windows: [40000d] }",
            "15:35 feature `a`, `windows`: 40000d is longer than the limit of 36500d",
        ),
        (
            "a: { count: true, windows: [5m], hop: 0s }",
            "15:45 feature `a`, `windows`: a hop must be longer than 0; write, for example, 5s",
        ),
        (
            "a: { count: true, windows: [5m], hop: 10m }",
            "15:45 feature `a`, `windows`: the window 5m is shorter than its hop 10m",
        ),
        (
            "a: { count: true, windows: [500ms] }",
            "15:35 feature `a`, `windows`: the window 500ms is shorter than its hop 1s",
        ),
        (
            "a: { count: true, windows: [lifetime], hop: 5s }",
            "15:51 feature `a`, `windows`: lifetime windows have no hop; remove `hop`",
        ),
        (
            "a: { count: true, windows: [lifetime], hop: exact }",
            "15:51 feature `a`, `windows`: lifetime windows have no hop; remove `hop`",
        ),
        (
            "a: { count: true, windows: [tumbling 1h], hop: exact }",
            "15:54 feature `a`, `windows`: only rolling windows have a hop",
        ),
        (
            "a: { count: true, windows: [5m], hop: exact, offset: 10m }",
            "15:60 feature `a`, `offset`: `a_5m` is an exact window, which cannot have an offset; remove `offset` or `hop: exact`",
        ),
        (
            "a: { count: true, windows: [999ms], hop: exact }",
            "15:35 feature `a`, `windows`: 999ms is too short for an exact window; write at least 1s",
        ),
        (
            "a: { count: true, windows: [5m, { rolling: 5m, hop: exact }] }",
            "15:50 feature `a`, `windows`: `5m` is the same window as `a_5m`; remove one; for another hop",
        ),
        ("a: { count: true, windows: [5m], hop: exactly }", "15:45 feature `a`, `hop`: "),
        (
            "a: { count: true, window: tumbling }",
            "15:33 feature `a`, `window`: `tumbling` is not a valid window; write, for",
        ),
        (
            "a: { count: true, window: tumbling 5m first }",
            "15:33 feature `a`, `window`: `first` is not valid here; write `current` or `last`",
        ),
        (
            "a: { count: true, window: last 0 }",
            "15:33 feature `a`, `window`: `0` is not a number of events from 1 to 1024",
        ),
        (
            "a: { count: true, window: last_n 10 }",
            "15:33 feature `a`, `window`: `last_n 10` is not a valid window; write, for",
        ),
        (
            "a: { count: true, window: last 10 within 0s }",
            "15:33 feature `a`, `window`: a window must be longer than 0",
        ),
        ("a: { count: true, window: { last: 10, which: last } }", "15:45 feature `a`, `window`: unknown key `which`"),
        (
            "a: { count: true, windows: [last 10, last 10 within 1h] }",
            "15:44 feature `a`, `windows`: `last_10` would have the same name as `a_last_10`, a different window",
        ),
        (
            "a: { rate: true, window: last 10 }",
            "15:32 feature `a`: `rate` needs a window with a fixed length; lifetime, session, last events and calendar windows have none",
        ),
        (
            "a: { min_by: amount, by: count, window: last 10 }",
            "15:47 feature `a`: `min_by` does not support windows of the last events",
        ),
        (
            "a: { count: true, window: last 10, offset: 1h }",
            "15:50 feature `a`, `offset`: `a` is a window of the last events, which cannot have an offset; remove `offset`",
        ),
        ("a: { count: true, window: tumbling 0s }", "15:33 feature `a`, `window`: a window must be longer than 0"),
        (
            "a: { count: true, window: tumbling 7s }",
            "15:33 the tumbling window 7s must divide 5s or be a multiple of it; write, for example, 1s, 5s or 1m",
        ),
        (
            "a: { count: true, windows: [24h, tumbling 45m] }",
            "15:40 the tumbling window 45m is not a multiple of 30m, the hop of another window of this view; write a multiple, or define it in another view",
        ),
        (
            "a: { count: true, windows: [tumbling 60m, tumbling 1h] }",
            "15:49 feature `a`, `windows`: `tumbling_1h` is the same window as `a_tumbling_60m`",
        ),
        (
            "a: { count: true, windows: [tumbling 1h last, series 1h count 2] }",
            "15:53 feature `a`, `windows`: `1h` is the same window as `a_last_tumbling_1h`",
        ),
        ("a: { count: true, windows: [tumbling 1h], hop: 5s }", "15:54 feature `a`, `windows`: only rolling windows"),
        (
            "a: { count: true, windows: [tumbling 1h], offset: 1d }",
            "15:57 feature `a`, `offset`: `a_tumbling_1h` is a current tumbling window, which cannot have an offset; write, for example, `tumbling 5m last`",
        ),
        (
            "a: { count: true, window: hopping 1h every 7m }",
            "15:33 feature `a`, `window`: 7m does not divide 1h; write an `every` that does, for example 5m for 1h",
        ),
        ("a: { count: true, window: hopping 1h }", "15:33 feature `a`, `window`: `hopping 1h` is not a valid window"),
        (
            "a: { count: true, window: { hopping: 1h } }",
            "15:33 feature `a`, `window`: `every` is missing; add, for example, `every: 5m`",
        ),
        (
            "a: { count: true, windows: [hopping 1h every 5m, hopping 1h every 10m] }",
            "15:56 feature `a`, `windows`: `hopping_1h` would have the same name as `a_hopping_1h`, a different window",
        ),
        (
            "a: { count: true, window: series 1h count 367 }",
            "15:33 feature `a`, `window`: `367` is not a whole number from 1 to 366",
        ),
        (
            "a: { count: true, window: { series: 1h, count: some } }",
            "15:54 feature `a`, `window`: `some` is not a whole number from 1 to 366",
        ),
        (
            "a: { count: true, window: series 1000d count 366 }",
            "15:33 feature `a`, `window`: 366 windows of 1000d are longer than the limit of 36500d",
        ),
        (
            "a: { count: true, window: calendar decade }",
            "15:33 feature `a`, `window`: `decade` is not a calendar unit; available: `hour`, `day`, `week`, `month`, `quarter`, `year`",
        ),
        (
            "a: { count: true, window: { calendar: huor } }",
            "15:45 feature `a`, `window`: `huor` is not a calendar unit; did you mean `hour`?",
        ),
        (
            "a: { count: true, window: { calendar: day, timezone: Europe/Berlni } }",
            "15:60 feature `a`, `window`: `Europe/Berlni` is not a time zone; did you mean `Europe/Berlin`?",
        ),
        (
            "a: { count: true, window: calendar day Mars }",
            "15:33 feature `a`, `window`: `Mars` is not a time zone; write a name from the IANA database, for example Europe/Berlin",
        ),
        (
            "a: { count: true, window: calendar day UTC first }",
            "15:33 feature `a`, `window`: `first` is not valid here; write `current` or `last`",
        ),
        (
            "a: { count: true, window: calendar day lsat }",
            "15:33 feature `a`, `window`: `lsat` is not valid here; write `current` or `last`",
        ),
        (
            "a: { count: true, window: calendar }",
            "15:33 feature `a`, `window`: `calendar` is not a valid window; write, for",
        ),
        (
            "a: { count: true, windows: [calendar day, calendar day Asia/Tokyo] }",
            "15:49 feature `a`, `windows`: `calendar_day` would have the same name as `a_calendar_day`, a different window",
        ),
        (
            "a: { count: true, windows: [calendar day, calendar day utc] }",
            "15:49 feature `a`, `windows`: `calendar_day` is the same window as `a_calendar_day`",
        ),
        (
            "a: { count: true, windows: [calendar day, tumbling 7h] }",
            "15:35 the calendar tile 1d is not a multiple of 7h, the hop of another window of this view; write a multiple, or define it in another view",
        ),
        (
            "a: { count: true, windows: [calendar day], hop: 1h }",
            "15:55 feature `a`, `windows`: only rolling windows have a hop",
        ),
        (
            "a: { count: true, windows: [calendar day], offset: 1d }",
            "15:58 feature `a`, `offset`: `a_calendar_day` is a calendar window, which cannot have an offset; remove `offset`",
        ),
        (
            "a: { rate: true, window: calendar day }",
            "15:32 feature `a`: `rate` needs a window with a fixed length; lifetime, session, last events and calendar windows have none",
        ),
        ("a: { count: true, window: calendar month Asia/Kathmandu last }", "11:3 an entity of this view could have"),
        ("a: { count: true, window: { tumbling: 5m, hop: 1m } }", "15:49 feature `a`, `window`: unknown key `hop`"),
        (
            "a: { count: true, window: session }",
            "15:33 feature `a`, `window`: `session` is not a valid window; write, for",
        ),
        (
            "a: { count: true, window: session 30m 24h }",
            "15:33 feature `a`, `window`: `24h` is not valid here; write `current` or `last`",
        ),
        (
            "a: { count: true, window: session 999ms }",
            "15:33 feature `a`, `window`: the gap of a session must be at least 1s; write, for example, 30m",
        ),
        (
            "a: { count: true, window: session 30m within 20m last }",
            "15:33 feature `a`, `window`: `within` is 20m, which is less than the gap 30m; write a longer time",
        ),
        (
            "a: { count: true, window: { session: 1000d } }",
            "15:44 feature `a`, `window`: `within` would be longer than 36500d; write a shorter gap or `within`",
        ),
        ("a: { count: true, window: session 1s within 2h }", "11:3 an entity of this view could have"),
        (
            "a: { rate: true, window: session 30m }",
            "15:32 feature `a`: `rate` needs a window with a fixed length; lifetime, session, last events and calendar windows have none",
        ),
        (
            "a: { count: true, windows: [session 30m], hop: 1m }",
            "15:54 feature `a`, `windows`: only rolling windows have a hop",
        ),
        (
            "a: { count: true, windows: [session 30m], offset: 1d }",
            "15:57 feature `a`, `offset`: `a_session_30m` is a session window, which cannot have an offset; remove `offset`",
        ),
        (
            "a: { count: true, windows: [session 30m, session 30m within 30d] }",
            "15:48 feature `a`, `windows`: `session_30m` is the same window as `a_session_30m`; remove one",
        ),
        (
            "a: { count: true, windows: [session 30m, session 30m within 2h] }",
            "15:48 feature `a`, `windows`: `session_30m` would have the same name as `a_session_30m`, a different window",
        ),
        (
            "a: { count: true, windows: [tumbling 7m, session 30m] }",
            "15:48 the session tile 30m is not a multiple of 7m, the hop of another window of this view; write a multiple, or define it in another view",
        ),
        (
            "a: { count: true, windows: [{ tumbling: 5m, rolling: 5m }] }",
            "15:51 feature `a`, `windows`: one entry is one window, not `tumbling` and `rolling`; write one entry for each",
        ),
    ] {
        assert_feature_error(features, want);
    }
}
