//! Between which accounts transfers are made.

use anyhow::{Result, ensure};

// No doc comment: clap would show it as the description of each command.
#[derive(Debug, clap::Args)]
pub(crate) struct Choice {
    /// Number of accounts
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(2..))]
    pub(super) accounts: u32,
    /// Choose the n-th account with the weight 1 / n^EXPONENT; with 0, all are equally likely
    #[arg(long, default_value_t = 0.0, value_name = "EXPONENT")]
    pub(super) zipf: f64,
}

/// Draws accounts as `random_zipfian` of pgbench does.
pub(super) struct Pairs {
    /// For each account, its weight plus those of the accounts before it.
    sums: Vec<f64>,
}

impl Pairs {
    pub(super) fn new(&Choice { accounts, zipf }: &Choice) -> Result<Self> {
        ensure!(zipf >= 0.0, "--zipf must be 0 or more");
        let sums = (1..=accounts).scan(0.0, |sum, rank| {
            *sum += f64::from(rank).powf(-zipf);
            Some(*sum)
        });
        Ok(Self { sums: sums.collect() })
    }

    /// The payer and the payee.
    pub(super) fn random(&self) -> [u32; 2] {
        self.at([rand::random(), rand::random()])
    }

    /// The accounts at these quantiles. One that would pay itself pays the next one.
    fn at(&self, quantiles: [f64; 2]) -> [u32; 2] {
        let count = self.sums.len();
        let [from, to] = quantiles
            .map(|part| self.sums.partition_point(|sum| *sum < part * self.sums[count - 1]));
        [from, if from == to { (to + 1) % count } else { to }].map(|at| at as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_drawn_by_their_weights() {
        let per_mille = |accounts, zipf| {
            let pairs = Pairs::new(&Choice { accounts, zipf }).unwrap();
            let payers = (0..1000).map(|at| pairs.at([(f64::from(at) + 0.5) / 1e3, 0.0])[0]);
            [0, 1, 3].map(|account| payers.clone().filter(|payer| *payer == account).count())
        };
        assert_eq!(per_mille(4, 0.0), [250; 3]);
        // The weights 1, 0.354 and 0.125, of 2.606 in all.
        assert_eq!(per_mille(100_000, 1.5), [384, 135, 48]);
        assert!(Pairs::new(&Choice { accounts: 2, zipf: f64::NAN }).is_err());
    }

    #[test]
    fn no_account_pays_itself() {
        let pairs = Pairs::new(&Choice { accounts: 3, zipf: 0.0 }).unwrap();
        let drawn = [[0.0, 0.0], [1.0, 1.0], [0.5, 0.0]].map(|quantiles| pairs.at(quantiles));
        assert_eq!(drawn, [[0, 1], [2, 0], [1, 0]]);
    }
}
