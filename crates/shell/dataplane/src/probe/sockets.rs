//! Opens the sockets of probes on one lasting thread, so that an idle node starts no threads.

use std::io;
use std::sync::mpsc;

use tokio::net::TcpSocket;
use tokio::sync::oneshot;

use crate::namespace::Namespace;

#[derive(Debug)]
struct Order {
    namespace: Namespace,
    count: usize,
    reply: oneshot::Sender<io::Result<Vec<TcpSocket>>>,
}

/// Opens sockets in other network namespaces. Its thread starts on first use, and ends with it.
#[derive(Debug, Default)]
pub(super) struct SocketOpener {
    orders: Option<mpsc::Sender<Order>>,
}

impl SocketOpener {
    pub(super) async fn open(
        &mut self,
        namespace: Namespace,
        count: usize,
    ) -> io::Result<Vec<TcpSocket>> {
        let orders = match self.orders.take() {
            Some(orders) => orders,
            None => start()?,
        };

        // If the thread has ended, the next call starts another.
        let ended = || io::Error::other("the thread that opens sockets has ended");
        let (reply, sockets) = oneshot::channel();
        orders.send(Order { namespace, count, reply }).map_err(|_| ended())?;
        self.orders = Some(orders);
        sockets.await.map_err(|_| ended())?
    }
}

fn start() -> io::Result<mpsc::Sender<Order>> {
    let (orders, received) = mpsc::channel();
    std::thread::Builder::new().name("probes".to_owned()).spawn(move || serve(received))?;
    Ok(orders)
}

fn serve(orders: mpsc::Receiver<Order>) {
    let home = Namespace::of_own_process();
    for Order { namespace, count, reply } in orders {
        let open = |()| (0..count).map(|_| TcpSocket::new_v4()).collect::<io::Result<Vec<_>>>();
        let sockets = namespace.enter().and_then(open);

        // A thread that stays in a namespace would keep it and its devices from being removed.
        let is_home = home.enter().is_ok();
        let _the_caller_may_be_gone = reply.send(sockets);
        if !is_home {
            return;
        }
    }
}
