//! containerd's event stream, which reports exits of containers immediately.

use containerd_client::{
    events::{TaskExit, TaskOom},
    services::v1::{SubscribeRequest, events_client::EventsClient},
    types::Envelope,
};
use prost::Message;
use tonic::{Status, Streaming};

use crate::{NAMESPACE, Runtime};

/// An event of a container or sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// Its main process exited.
    Exited { container_id: String },
    /// The kernel OOM-killed one of its processes.
    OutOfMemory { container_id: String },
}

impl RuntimeEvent {
    pub fn container_id(&self) -> &str {
        match self {
            RuntimeEvent::Exited { container_id } | RuntimeEvent::OutOfMemory { container_id } => {
                container_id
            }
        }
    }

    /// Decodes an event. Exits of commands that run in a container are ignored.
    fn decode(envelope: &Envelope) -> Option<RuntimeEvent> {
        let event = envelope.event.as_ref()?;
        match envelope.topic.as_str() {
            "/tasks/exit" => {
                let exit = TaskExit::decode(event.value.as_slice()).ok()?;
                (exit.id == exit.container_id)
                    .then_some(RuntimeEvent::Exited { container_id: exit.container_id })
            }
            "/tasks/oom" => {
                let oom = TaskOom::decode(event.value.as_slice()).ok()?;
                Some(RuntimeEvent::OutOfMemory { container_id: oom.container_id })
            }
            _ => None,
        }
    }
}

pub struct Events(Streaming<Envelope>);

impl Events {
    /// Subscribes to events from now on.
    pub async fn subscribe(runtime: &Runtime) -> Result<Events, Status> {
        let topics = ["/tasks/exit", "/tasks/oom"];
        let filters =
            topics.iter().map(|topic| format!("namespace=={NAMESPACE},topic=={topic:?}")).collect();
        let request = SubscribeRequest { filters };
        let stream = EventsClient::new(runtime.channel().clone()).subscribe(request).await?;
        Ok(Events(stream.into_inner()))
    }

    /// The next event; `None` when containerd has closed the stream.
    pub async fn next(&mut self) -> Option<RuntimeEvent> {
        loop {
            let envelope = self.0.message().await.ok()??;
            if let Some(event) = RuntimeEvent::decode(&envelope) {
                return Some(event);
            }
        }
    }
}
