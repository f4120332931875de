//! Lets the command-line tool call the API's resources in its own process, so that the tool and the API run the same
//! code.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::clock::SystemClock;
use engine::{Layout, LedgerClient};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{Admitted, FrontEnds, Handler, outcome_unknown};
use crate::clients::{Clients, unavailable};
use crate::limits::REQUEST_BYTES;
use crate::problem::Problem;
use crate::resources::Exchange;
use crate::routes::{Form, ROUTES};
use crate::stopping::Stopper;
use crate::{decode, details};

/// The API's resources, called directly and not through a port. They act with the rights of one ledger client, and
/// cannot reach other regions.
pub struct Direct {
    handler: Arc<Handler>,
    client: LedgerClient,
    timeout: Duration,
}

/// The error of a call, as the API would answer it.
#[derive(Debug)]
#[non_exhaustive]
pub struct DirectError {
    /// The HTTP status.
    pub status: u16,
    /// The cause and the fix.
    pub detail: String,
}

impl std::fmt::Debug for Direct {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Direct").finish_non_exhaustive()
    }
}

impl Direct {
    /// Uses a client of the cluster that has this layout. Each call fails after `timeout`.
    #[must_use]
    pub fn new(client: LedgerClient, layout: Layout, timeout: Duration) -> Self {
        let (clients, (_, stop, _)) = (Clients::of(&client, layout), Stopper::new());
        let handler = Handler::new(clients, FrontEnds::default(), stop, false);
        Self {
            handler: Arc::new(handler),
            client,
            timeout,
        }
    }

    /// Calls the resource with this operation name and this value of its path variable, and blocks until it answers.
    ///
    /// In the body and in the reply, `metadata` is a string that holds JSON. A body of `null` stands for none.
    ///
    /// # Errors
    /// Fails where the API would answer with an error.
    ///
    /// # Panics
    /// Panics if no resource has that name.
    pub fn call(
        &self,
        name: &str,
        variable: &str,
        query: &[(&str, String)],
        body: &Value,
    ) -> Result<Value, DirectError> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().build().map_err(unavailable);
        let reply =
            runtime.and_then(|runtime| runtime.block_on(self.reply(name, variable, query, body)));
        reply.map_err(|problem| DirectError {
            status: problem.kind.status.as_u16(),
            detail: problem.detail,
        })
    }

    async fn reply(
        &self,
        name: &str,
        variable: &str,
        query: &[(&str, String)],
        body: &Value,
    ) -> Result<Value, Problem> {
        let found = ROUTES.iter().find_map(|route| match route.form {
            Form::Resource(resource) if route.name == name => Some((route, resource)),
            _ => None,
        });
        let (route, resource) = found.expect("the name is that of a resource");
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(query)
            .finish();
        let variable =
            percent_encoding::utf8_percent_encode(variable, percent_encoding::NON_ALPHANUMERIC);
        let deadline = Instant::now() + self.timeout;
        let exchange = Exchange {
            handler: Arc::clone(&self.handler),
            admitted: Admitted {
                route,
                parameters: decode::parameters(route, &variable.to_string(), &query)?,
                holder: None,
                arrived: SystemClock.now(),
                deadline,
            },
            reader: self.client.clone(),
            writer: self.client.clone(),
            base_bytes: REQUEST_BYTES,
            share: Mutex::new(self.handler.resource_writes.take(None, REQUEST_BYTES)?),
        };
        let body = details::to_text(body);
        match timeout_at(deadline, exchange.reply(resource, &body)).await {
            Ok(reply) => Ok(reply?.unwrap_or_default()),
            Err(_) if route.writes() => {
                Err(outcome_unknown("the cluster has not answered in time"))
            }
            Err(_) => Err(unavailable("the cluster has not answered in time")),
        }
    }
}
