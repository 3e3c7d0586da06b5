//! The arithmetic of majorities, for managers and for the members of a set.

/// Returns how many of `voters` are a majority.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns how many more voters may fail while a majority remains.
pub const fn margin(reachable: usize, voters: usize) -> usize {
    reachable.saturating_sub(majority(voters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_number_of_voters_tolerates_no_more_failures_than_one_fewer() {
        assert_eq!([1, 2, 3, 4, 5].map(majority), [1, 2, 2, 3, 3]);
        assert_eq!([1, 2, 3, 4, 5].map(|voters| margin(voters, voters)), [0, 0, 1, 1, 2]);
        assert_eq!(margin(1, 5), 0);
    }
}
