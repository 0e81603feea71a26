//! How a restart changes the back-off.

use std::time::Duration;

use super::{NOW, World, at};
use crate::pod::observed_settings::ObservedSettings;

#[test]
fn another_image_resets_the_back_off() {
    for (image, seconds) in [("example/app", 160), ("example/old", 10)] {
        let World { pod, mut runtime, mut state } = World::read(
            "
            main web
            container web/5 s0 exited code=1 ago=1
            backoff web delay=80 started=5
            ",
        );
        runtime.containers[0].settings = ObservedSettings::with_image(image);
        state.count_restart(&pod, &runtime.containers[0], at(NOW));
        assert_eq!(state.backoffs["web"].delay, Duration::from_secs(seconds), "{image}");
    }
}
