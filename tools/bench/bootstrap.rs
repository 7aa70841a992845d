//! Confidence intervals for the mean of a few rounds, by the studentised bootstrap. The plain percentile
//! bootstrap is too narrow with ten rounds. The same seed gives the same interval.

use quorate::stream::prng::Prng;

/// Number of resamples.
const DRAWS: usize = 4_000;

/// A mean with its confidence interval.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Interval {
    /// The sample mean.
    pub(crate) mean: f64,
    /// The lower bound.
    pub(crate) low: f64,
    /// The upper bound.
    pub(crate) high: f64,
}

impl Interval {
    /// A two-sided interval that misses the true mean once in `one_of` cases.
    pub(crate) fn of(samples: &[f64], one_of: usize, random: &mut Prng) -> Self {
        let (mean, error) = mean_and_error(samples);
        let mut sample = vec![0.0; samples.len()];
        let draws = (0..DRAWS).filter_map(|_| {
            sample.fill_with(|| samples[random.below(samples.len() as u64) as usize]);
            let (drawn_mean, drawn_error) = mean_and_error(&sample);
            // Skip a resample without variance: its t statistic is undefined.
            (drawn_error > 0.0).then(|| (drawn_mean - mean) / drawn_error)
        });
        let mut deviations: Vec<_> = draws.collect();
        deviations.sort_by(f64::total_cmp);
        let beyond = deviations.len() / (2 * one_of);
        let low = deviations.iter().rev().nth(beyond).map_or(mean, |far| mean - far * error);
        let high = deviations.get(beyond).map_or(mean, |far| mean - far * error);
        Self { mean, low, high }
    }
}

/// The mean, and its standard error.
fn mean_and_error(samples: &[f64]) -> (f64, f64) {
    let count = samples.len() as f64;
    let mean = samples.iter().sum::<f64>() / count;
    let squares: f64 = samples.iter().map(|sample| (sample - mean).powi(2)).sum();
    (mean, (squares / (count - 1.0).max(1.0) / count).sqrt())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_samples_give_an_interval_of_zero_width() {
        let interval = Interval::of(&[0.25; 10], 20, &mut Prng::new(1));
        assert_eq!(interval, Interval { mean: 0.25, low: 0.25, high: 0.25 });
    }

    #[test]
    fn higher_confidence_and_more_noise_widen_the_interval() {
        let width = |samples: &[f64], one_of| {
            let interval = Interval::of(samples, one_of, &mut Prng::new(1));
            assert!(interval.low < interval.mean && interval.mean < interval.high);
            interval.high - interval.low
        };
        let calm: Vec<_> = (0..10).map(f64::from).collect();
        let wild: Vec<_> = calm.iter().map(|sample| 3.0 * sample).collect();
        assert!(width(&calm, 100) > width(&calm, 20));
        assert!(width(&wild, 20) > 2.0 * width(&calm, 20));
    }

    #[test]
    fn interval_misses_the_mean_at_the_nominal_rate() {
        let outside = (0..400).filter(|seed| {
            let mut random = Prng::new(*seed);
            // The sum of twelve uniform draws is nearly normal, with mean 6.
            let normal = |random: &mut Prng| {
                (0..12).map(|_| random.below(1 << 20) as f64 / f64::from(1 << 20)).sum::<f64>()
            };
            let samples: Vec<_> = (0..10).map(|_| normal(&mut random)).collect();
            let interval = Interval::of(&samples, 20, &mut random);
            !(interval.low..=interval.high).contains(&6.0)
        });
        let outside = outside.count();
        assert!((4..=32).contains(&outside), "{outside} of 400 instead of 20");
    }
}
