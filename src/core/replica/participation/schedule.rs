//! When this member asks the others for their reports.

/// Ticks between two surveys if none is urgent.
const ASK_EVERY: u32 = 300;

/// Minimum number of ticks between two urgent surveys. The interval doubles with each of them.
const ASK_AGAIN_MIN: u32 = 2;

/// Upper bound of the doubled interval, in ticks.
const ASK_AGAIN_MAX: u32 = 20;

/// The timers of the surveys.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    is_urgent: bool,
    /// Ticks until the next survey may start.
    ticks_to_next: u32,
    /// Ticks until the next survey starts even if it is not urgent.
    ticks_to_routine: u32,
    /// Value of `ticks_to_next` after the next survey.
    pause: u32,
}

impl Schedule {
    /// Lets the next survey start soon.
    pub(crate) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Lets the next survey start with the next tick.
    pub(crate) fn start_now(&mut self) {
        (self.is_urgent, self.ticks_to_next) = (true, 0);
    }

    /// Returns whether a survey must start now.
    pub(crate) fn tick(&mut self) -> bool {
        self.ticks_to_next = self.ticks_to_next.saturating_sub(1);
        self.ticks_to_routine = self.ticks_to_routine.saturating_sub(1);
        if self.ticks_to_next > 0 || !(self.is_urgent || self.ticks_to_routine == 0) {
            return false;
        }
        self.pause = if self.is_urgent { (2 * self.pause).clamp(ASK_AGAIN_MIN, ASK_AGAIN_MAX) } else { 0 };
        (self.is_urgent, self.ticks_to_next, self.ticks_to_routine) = (false, self.pause, ASK_EVERY);
        true
    }
}

#[cfg(test)]
#[test]
fn urgent_surveys_start_at_increasing_intervals() {
    let mut schedule = Schedule::default();
    assert!(schedule.tick(), "the first survey starts at once");
    let surveys = |schedule: &mut Schedule, is_urgent: bool| {
        let ticks = (1..=2 * ASK_EVERY).filter(|_| {
            schedule.is_urgent |= is_urgent;
            schedule.tick()
        });
        ticks.collect::<Vec<_>>()
    };
    assert_eq!(surveys(&mut schedule, false), [ASK_EVERY, 2 * ASK_EVERY]);
    let asked = surveys(&mut schedule, true);
    assert_eq!(asked[..4], [1, 3, 7, 15]);
    assert!(asked.windows(2).all(|pair| pair[1] - pair[0] <= ASK_AGAIN_MAX));
}
