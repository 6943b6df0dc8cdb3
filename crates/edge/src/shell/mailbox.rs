//! [`Mailbox`]: how handles reach the driver, and read its status.

use crate::api::status::Status;
use crate::driver::DriverRequest;
use tokio::sync::{mpsc, watch};

/// The capacity of the queue of requests from checks. Further requests are dropped.
const REQUESTS_MAX: usize = 8192;

/// The handles' end of the channels to the driver.
#[derive(Clone)]
pub(crate) struct Mailbox {
    requests: mpsc::Sender<DriverRequest>,
    status: watch::Receiver<Status>,
}

/// The driver's end of those channels.
pub(crate) struct Inbox {
    pub(crate) requests: mpsc::Receiver<DriverRequest>,
    pub(crate) status: watch::Sender<Status>,
}

impl Mailbox {
    pub(crate) fn new(first: Status) -> (Self, Inbox) {
        let (requests, received) = mpsc::channel(REQUESTS_MAX);
        let (published, status) = watch::channel(first);
        let inbox = Inbox {
            requests: received,
            status: published,
        };
        (Self { requests, status }, inbox)
    }

    /// Returns a function that gives this mailbox for as long as any other handle has it.
    pub(crate) fn downgrade(&self) -> impl Fn() -> Option<Self> + use<> {
        let (requests, status) = (self.requests.downgrade(), self.status.clone());
        move || {
            Some(Self {
                requests: requests.upgrade()?,
                status: status.clone(),
            })
        }
    }

    /// Queues a request, or returns it if the queue is full or the driver has stopped.
    pub(crate) fn try_send(&self, request: DriverRequest) -> Result<(), Box<DriverRequest>> {
        (self.requests.try_send(request)).map_err(|error| Box::new(error.into_inner()))
    }

    /// Waits for room and queues a request. It is dropped if the driver has stopped.
    pub(crate) async fn send(&self, request: DriverRequest) {
        drop(self.requests.send(request).await);
    }

    /// True if the queue is less than half full.
    pub(crate) fn is_quiet(&self) -> bool {
        self.requests.capacity() > REQUESTS_MAX / 2
    }

    /// The status that the driver has published last.
    pub(crate) fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Waits for a status of which `read` makes something. Returns `None` if the driver stops first.
    pub(crate) async fn wait_for<T>(&self, read: impl Fn(&Status) -> Option<T>) -> Option<T> {
        let mut status = self.status.clone();
        let found = status.wait_for(|status| read(status).is_some()).await;
        read(&*found.ok()?)
    }
}
