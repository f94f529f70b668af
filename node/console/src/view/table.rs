//! Renders HTML tables, and paginates long lists.

use maud::{Markup, html};

use super::format;
use crate::query::PageQuery;

const ROWS_PER_PAGE: usize = 100;
/// On a narrow screen, the cells of a table with more columns are stacked, each with its heading.
const NARROW_COLUMNS_MAX: usize = 3;

/// The heading and the alignment of a column.
#[derive(Clone, Copy)]
pub(crate) enum TableColumn {
    Left(&'static str),
    Right(&'static str),
    /// A column for long text, which gets a line of its own on a narrow screen.
    Wide(&'static str),
}

impl TableColumn {
    fn heading(self) -> &'static str {
        let (Self::Left(heading) | Self::Right(heading) | Self::Wide(heading)) = self;
        heading
    }

    fn class(self) -> Option<&'static str> {
        match self {
            Self::Left(_) => None,
            Self::Right(_) => Some("right"),
            Self::Wide(_) => Some("wide"),
        }
    }
}

/// Renders one page of `items`. `id` is both the element id and the query parameter that selects the page.
pub(crate) fn table<T, const COLUMNS: usize>(
    query: &PageQuery,
    id: &str,
    columns: [TableColumn; COLUMNS],
    items: &[T],
    cells: impl Fn(&T) -> [Markup; COLUMNS],
) -> Markup {
    let (items, pager) = paged(query, id, items);
    let stacks = COLUMNS > NARROW_COLUMNS_MAX || columns.iter().any(|column| matches!(column, TableColumn::Wide(_)));
    html! {
        .scrolls tabindex="0" role="group" aria-label=(id.replace('-', " ")) {
            table.stacks[stacks] id=(id) {
                thead { tr { @for column in columns { th class=[column.class()] { (column.heading()) } } } }
                tbody {
                    @for item in items { tr {
                        @for (column, cell) in columns.into_iter().zip(cells(item)) {
                            td class=[column.class()] data-label=[stacks.then(|| column.heading())] { (cell) }
                        }
                    } }
                }
            }
        }
        @if items.is_empty() { p.empty { "None." } }
        (pager)
    }
}

/// The items of the page that the parameter selects, and the links to the adjacent pages.
pub(crate) fn paged<'i, T>(query: &PageQuery, parameter: &str, items: &'i [T]) -> (&'i [T], Markup) {
    let pages = items.len().div_ceil(ROWS_PER_PAGE).max(1);
    // A list may have become shorter since the link was made.
    let page = query.number(parameter).ok().flatten().unwrap_or(1).clamp(1, pages);
    let start = (page - 1) * ROWS_PER_PAGE;
    let end = items.len().min(start + ROWS_PER_PAGE);

    let link = |page: usize| query.with(parameter, &page.to_string()).link("");
    let [first, last, all] = [start + 1, end, items.len()].map(|number| format::count(number as u64));
    let pager = html! {
        @if pages > 1 {
            p.pager {
                span { (first) " to " (last) " of " (all) }
                @if page > 1 { a.button href=(link(page - 1)) { "Previous" } }
                @if page < pages { a.button href=(link(page + 1)) { "Next" } }
            }
        }
    };
    (&items[start..end], pager)
}
