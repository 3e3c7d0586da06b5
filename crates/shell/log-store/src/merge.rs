//! Combines the answers of several keepers, so that each fills the gaps of the others.

use std::collections::BTreeMap;

use crate::{Coverage, Gap, GapReason, Line, Page, Query};

/// Merges the keepers' pages for one query. The result ends where the shortest page does.
pub fn pages(query: &Query, pages: Vec<Page>) -> Page {
    let next = pages.iter().filter_map(|page| page.next).min_by_key(|at| query.rank(*at));
    let is_within = |rank: u64| next.is_none_or(|next| rank < query.rank(next));

    let mut merged = Page { next, ..Page::default() };
    let mut indexes = BTreeMap::new();
    let mut copies = Vec::new();
    for (keeper, page) in pages.into_iter().enumerate() {
        let mut new_indexes = Vec::new();
        for source in page.sources {
            new_indexes.push(*indexes.entry(source.id.clone()).or_insert_with(|| {
                merged.sources.push(source);
                merged.sources.len() as u32 - 1
            }));
        }

        for line in page.lines.into_iter().filter(|line| is_within(query.rank(line.at))) {
            let source = new_indexes.get(line.source as usize);
            copies.extend(source.map(|&source| LineCopy { keeper, line: Line { source, ..line } }));
        }
        for gap in page.gaps.into_iter().filter(|gap| is_within(query.first_rank(gap.from, gap.to)))
        {
            let source = new_indexes.get(gap.source as usize);
            merged.gaps.extend(source.map(|&source| Gap { source, ..gap }));
        }
        merged.coverage.extend(page.coverage);
    }

    merged.lines = without_duplicates(copies);
    merged
}

/// A line as one keeper has it.
struct LineCopy {
    keeper: usize,
    line: Line,
}

/// Takes the lines that a source wrote at one time from the keeper that has the most of them.
fn without_duplicates(mut copies: Vec<LineCopy>) -> Vec<Line> {
    let moment = |copy: &LineCopy| (copy.line.at, copy.line.source);
    copies.sort_by_key(moment);

    let mut lines = Vec::new();
    for simultaneous in copies.chunk_by_mut(|a, b| moment(a) == moment(b)) {
        let by_keeper = simultaneous.chunk_by_mut(|a, b| a.keeper == b.keeper);
        let most = by_keeper.max_by_key(|copies| copies.len()).unwrap_or_default();
        lines.extend(most.iter_mut().map(|copy| std::mem::take(&mut copy.line)));
    }
    lines
}

/// Reduces the gaps of a merged page to the periods that no keeper has, oldest first.
pub fn fill_gaps(page: &mut Page, coverage: &[Coverage]) {
    let mut missing = Vec::new();
    for gap in &page.gaps {
        let source_id = &page.sources[gap.source as usize].id;
        let mut parts = vec![*gap];
        for keeper in coverage.iter().filter(|keeper| keeper.source_id == *source_id) {
            parts = joined(parts.into_iter().flat_map(|part| uncovered(part, keeper)).collect());
        }
        missing.extend(parts);
    }

    page.gaps = joined(missing);
    page.gaps.sort_by_key(|gap| gap.from);
}

/// Returns the parts of a gap that a keeper lacks too.
fn uncovered(gap: Gap, keeper: &Coverage) -> Vec<Gap> {
    let mut parts = Vec::new();
    if gap.from < keeper.first {
        parts.push(Gap { to: gap.to.min(keeper.first), ..gap });
    }
    if gap.to > keeper.last {
        parts.push(Gap { from: gap.from.max(keeper.last), ..gap });
    }

    let overlapping =
        keeper.gaps.iter().filter(|other| other.from <= gap.to && other.to >= gap.from);
    parts.extend(overlapping.map(|other| Gap {
        from: gap.from.max(other.from),
        to: gap.to.min(other.to),
        ..gap
    }));
    parts
}

/// Joins the gaps of a source that overlap. Eviction takes the oldest lines first, so nothing is
/// left between two of its gaps.
fn joined(mut gaps: Vec<Gap>) -> Vec<Gap> {
    gaps.sort_by_key(|gap| (gap.source, gap.from));
    gaps.dedup_by(|later, earlier| {
        let are_evicted = [later.reason(), earlier.reason()] == [GapReason::Evicted; 2];
        let is_continued =
            later.source == earlier.source && (later.from <= earlier.to || are_evicted);
        if is_continued {
            earlier.to = earlier.to.max(later.to);
        }
        is_continued
    });
    gaps
}
