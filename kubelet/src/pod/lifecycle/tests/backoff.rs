//! How a restart changes the back-off.

use std::time::Duration;

use super::{NOW, World, at};
use crate::pod::{backoff::LIMIT, observed_settings::ObservedSettings};

#[test]
fn another_image_resets_the_back_off() {
    for (image, was_stopped, seconds) in [
        ("example/app", false, 160),
        ("example/old", false, 10),
        ("example/app", true, 80),
        ("example/old", true, 10),
    ] {
        let World { pod, mut runtime, mut state } = World::read(
            "
            main web
            container web/5 s0 exited code=1 ago=1
            backoff web delay=80 started=5
            ",
        );
        runtime.containers[0].settings = ObservedSettings::with_image(image);
        runtime.resized.extend(was_stopped.then(|| runtime.containers[0].id.clone()));
        state.count_restart(&pod, &runtime, "web", at(NOW), LIMIT);
        assert_eq!(
            state.backoffs["web"].delay,
            Duration::from_secs(seconds),
            "{image} {was_stopped}"
        );
    }
}
