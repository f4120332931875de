//! Takes one request from its bytes to its response.
//!
//! A request's future is as large as its largest step, and it is copied several times before it runs. The large
//! steps that most requests skip are therefore boxed.

mod adorning;
pub(crate) mod direct;
mod idempotency_key;
mod sent_write;

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::clock::Time;
use engine::monitor::front_ends::FrontEnds;
use engine::{Durability, GroupId, LedgerClient, LedgerClientError};
use futures_lite::FutureExt;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    ALLOW, CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, EXPECT, HOST, HeaderValue, ORIGIN,
};
use hyper::http::request::Parts;
use ledger::instruction::operation::{AMEND_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_TRANSFERS};
use net::tls::name::Holder;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use transaction::mutants::{Mutant, is_planted};

use self::adorning::{List, send};
use self::sent_write::SentWrite;
use crate::books::date_index::DateIndex;
use crate::budget::{Budget, Destination, Share};
use crate::caller::Caller;
use crate::changes;
use crate::clients::{Class, Clients, blocking, call, caller_of, unavailable, unread};
use crate::decode::{self, Parameters};
use crate::limits::*;
use crate::paging::{NEXT_CURSOR, Page};
use crate::presentation::Scales;
use crate::problem::*;
use crate::records::{FROM_LEADERS, Options, Record};
use crate::resources::Resource;
use crate::resources::turns::Turns;
use crate::response::{self, Body, JSON, Reply, Response};
use crate::routes::{Form, ROUTES, Route, Statuses};
use crate::stopping::{REQUEST_GRACE, Stop};
use crate::timing::Timing;
use crate::transactions::account_ledgers::AccountLedgers;
use crate::{encode, openapi, rules};
use crate::{extras, page};

const DESCRIPTION_PATH: &str = "/openapi.json";

/// The state that all requests of a node share.
pub(crate) struct Handler {
    pub(crate) clients: Clients,
    pub(crate) stop: Stop,
    pub(crate) scales: Arc<Scales>,
    pub(crate) turns: Turns,
    pub(crate) dates: Arc<DateIndex>,
    pub(crate) account_ledgers: AccountLedgers,
    front_ends: FrontEnds,
    description: Bytes,
    reads: Arc<Budget>,
    writes: Arc<Budget>,
    slow_writes: Arc<Budget>,
    resource_writes: Arc<Budget>,
    group_reads: Arc<Budget>,
    /// Readers of changes wait for a long time, so they must not use up the budget of other requests.
    change_readers: Arc<Budget>,
    pub(crate) changes: Arc<Budget>,
}

/// A request with a valid route and valid parameters, from a sender that has the right to make it.
pub(crate) struct Admitted {
    pub(crate) route: &'static Route,
    pub(crate) parameters: Parameters,
    pub(crate) holder: Option<Holder>,
    arrived: Time,
    pub(crate) deadline: Instant,
}

/// Returns the first header with this name, which must be in lower case.
pub(crate) fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    // A request has few headers, so a scan costs less than parsing and hashing the name.
    let (_, value) = (request.headers.iter()).find(|(one, _)| one.as_str() == name)?;
    Some(value.to_str().unwrap_or_default())
}

impl Handler {
    pub(crate) fn new(
        clients: Clients,
        front_ends: FrontEnds,
        stop: Stop,
        has_tokens: bool,
    ) -> Self {
        let memory = |refusal| Budget::new(WRITE_MEMORY_BYTES_MAX, refusal);
        Self {
            scales: Arc::new(Scales::new(clients.own_region())),
            clients,
            stop,
            turns: Turns::default(),
            dates: Arc::default(),
            account_ledgers: AccountLedgers::default(),
            front_ends,
            description: format!("{:#}\n", openapi::description(has_tokens)).into(),
            reads: Budget::new(
                MEMORY_BYTES_MAX,
                "too many reads or their replies are waiting",
            ),
            writes: memory("too many writes are waiting"),
            slow_writes: memory("too many writes are waiting for other regions or for more copies"),
            resource_writes: memory("too many transactions are waiting"),
            group_reads: Budget::new(
                GROUP_READS_MAX,
                "too many audits, amendments and reads of the rules are running",
            ),
            change_readers: Budget::new(GROUP_READS_MAX, "too many readers of changes are waiting"),
            changes: Budget::new(CHANGES_MEMORY_BYTES_MAX, "too many changes are being read"),
        }
    }

    pub(crate) async fn answer(
        self: Arc<Self>,
        caller: Caller,
        request: hyper::Request<Incoming>,
    ) -> Response {
        let (request, mut body) = request.into_parts();
        let served = {
            let mut timing = Timing::begin(&request, caller.arrived, &self.front_ends);
            let served = pin!(Arc::clone(&self).serve(&caller, &request, &mut body, &mut timing));
            let given_up = async {
                self.stop.after_in_connection(REQUEST_GRACE).await;
                Err(stopped(&request))
            };
            served.or(given_up).await
        };
        let mut response = match served {
            Ok(response) => response,
            Err(problem) => Box::pin(refuse(problem, &request, &mut body)).await,
        };
        if response.status() == BUSY.status {
            self.front_ends.count_busy();
        }
        // The connection of a revoked token is closed, because it would otherwise keep counting against the holder's
        // connection limit.
        let is_revoked = response.status() == UNAUTHORIZED.status;
        // A load balancer chooses a node for each connection, so the client must reconnect to reach a node that
        // works.
        let may_be_balanced = caller.needs_credential() && response.status().is_server_error();
        if self.stop.has_begun() || is_revoked || may_be_balanced {
            (response.headers_mut()).insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn serve(
        self: Arc<Self>,
        caller: &Caller,
        request: &Parts,
        body: &mut Incoming,
        timing: &mut Timing<'_>,
    ) -> Result<Response, Problem> {
        if let Some(file) = page::file(request) {
            return Ok(file);
        }
        refuse_web_pages(request, caller.needs_credential())?;
        let path = request.uri.path();
        let method = Some(request.method.as_str()).filter(|method| *method != "HEAD");
        let method = method.unwrap_or("GET");
        let mut routes = ROUTES.iter().filter(|route| route.method() == method);
        let Some((route, variable)) = routes.find_map(|one| Some((one, one.matches(path)?))) else {
            return self.without_route(method, path);
        };
        timing.route = Some(route);
        let holder = caller.holder_with_new_keys().await?;
        check_rights(holder, route)?;
        let query = request.uri.query().unwrap_or("");
        let mut parameters = decode::parameters(route, variable, query)?;
        idempotency_key::take(request, route, &mut parameters)?;
        let request_timeout = timeout_of(&parameters.options);
        let admitted = Admitted {
            route,
            parameters,
            holder,
            arrived: caller.arrived,
            deadline: Instant::now() + request_timeout,
        };
        let list = match &route.form {
            Form::Write(element, _) | Form::Lookup(element, _) => {
                let budget = if route.writes() {
                    &self.writes
                } else {
                    &self.reads
                };
                let (text, share) = admitted.receive(caller, budget, request, body).await?;
                self.parse(&admitted, element, text, share, timing).await?
            }
            Form::Resource(resource)
                if resource.has_body() || route.writes() && !body.is_end_stream() =>
            {
                let (text, _share) = admitted
                    .receive(caller, &self.writes, request, body)
                    .await?;
                timing.has_body();
                return Box::pin(self.serve_resource(admitted, *resource, text)).await;
            }
            _ => {
                timing.has_body();
                List::default()
            }
        };
        self.execute(caller, request, admitted, list).await
    }

    /// Executes an admitted request with the list of events or keys from its body.
    async fn execute(
        self: Arc<Self>,
        caller: &Caller,
        request: &Parts,
        mut admitted: Admitted,
        list: List,
    ) -> Result<Response, Problem> {
        let (route, holder) = (admitted.route, admitted.holder);
        let request_timeout = timeout_of(&admitted.parameters.options);
        match &route.form {
            Form::Write(event, statuses) if route.operation == AMEND_ACCOUNTS => {
                Box::pin(blocking(move || {
                    self.amend(&admitted, event, statuses, list)
                }))
                .await
            }
            Form::Write(event, statuses) => self.write(&admitted, event, statuses, list).await,
            Form::Lookup(key, row) => {
                let share = self
                    .reads
                    .take(holder, memory_for(list.records.len() / key.bytes))?;
                drop(list.share);
                admitted.parameters.record = list.records;
                self.read(&admitted, row, share, None).await
            }
            Form::Get(_, row) => {
                let share = self.reads.take(holder, memory_for(1))?;
                self.read(&admitted, row, share, None).await
            }
            Form::Query(filter, row) => {
                let Parameters { record, after, .. } = &mut admitted.parameters;
                let page =
                    Page::begin(filter, record, after.as_deref(), self.clients.layout.groups)?;
                let share = self.reads.take(holder, memory_for(page.requested))?;
                self.read(&admitted, row, share, Some(page)).await
            }
            Form::Group(record) => {
                let share = self.group_reads.take(holder, 1)?;
                Box::pin(blocking(move || self.read_group(&admitted, record, share))).await
            }
            Form::Refusals(_) | Form::Marked | Form::Totals { .. } => {
                let thread = self.group_reads.take(holder, 1)?;
                let mut reply = Reply::new(self.reads.take(holder, rules::memory(route))?);
                let now = self.clients.clock.wall();
                let read = move |client: &mut _| {
                    rules::read(client, route, &admitted.parameters.record, now)
                };
                Box::pin(blocking(move || {
                    reply.push(&self.clients.with_groups(holder, request_timeout, read)?)?;
                    drop(thread);
                    reply.finish()
                }))
                .await
            }
            Form::Resource(resource) => {
                Box::pin(self.serve_resource(admitted, *resource, Vec::new())).await
            }
            Form::Changes => {
                let share = self.change_readers.take(holder, 1)?;
                let (caller, parameters) = (caller.clone(), admitted.parameters);
                Box::pin(changes::serve(self, caller, request, parameters, share)).await
            }
        }
    }

    /// Answers the paths that explain the API, and refuses all others.
    fn without_route(&self, method: &str, path: &str) -> Result<Response, Problem> {
        let whole = |media_type, text| Ok(response::new(media_type, Body::Whole(Some(text))));
        let name = path.strip_prefix(TYPE_PREFIX);
        match (method, KINDS.iter().find(|kind| name == Some(kind.name))) {
            ("GET", _) if path == DESCRIPTION_PATH || path == "/" => {
                whole(JSON, self.description.clone())
            }
            ("GET", Some(kind)) => whole("text/plain", format!("{}\n", kind.title).into()),
            _ if methods(path).is_empty() => Err(NOT_FOUND.because(format!(
                "{} is no path of this API; GET {DESCRIPTION_PATH} lists them",
                quoted(path)
            ))),
            _ => Err(WRONG_METHOD.because(format!("use {}", methods(path)))),
        }
    }

    async fn write(
        &self,
        admitted: &Admitted,
        event: &'static Record,
        statuses: &'static Statuses,
        list: List,
    ) -> Result<Response, Problem> {
        let (events, details) = (list.records, list.details);
        let has_chain = || event.column("flags", &events).any(|flags| flags & 1 == 1);
        let ledgers = event.column("ledger", &events).map(|ledger| ledger as u32);
        let (mut destinations, is_remote) = self.clients.destinations(ledgers, has_chain);
        let durability = durability(&admitted.parameters.options, is_remote)?;
        let budget = self.budget_of_writes(is_remote || durability.is_some());
        let (options, count) = (&admitted.parameters.options, events.len() / event.bytes);
        let copies = Destination::Copies(options.copies.get(), options.copy_on.get());
        destinations.extend(durability.map(|_| copies));
        let memory = memory_for(extras::event_count(&details).max(count));
        let (of_details, text_bytes) = match options.is_plain() {
            true => (0, 0),
            false => (options.memory_of_details(count), 2 * memory_for(count)),
        };
        let share = budget.take_for(admitted.holder, memory + of_details, Some(destinations))?;
        let json = Reply::new(share).expecting(text_bytes)?;
        drop(list.share);
        let client = match durability {
            Some(durability) => {
                Box::pin(admitted.in_time(self.clients.durable(durability))).await?
            }
            None if is_remote => Box::pin(admitted.in_time(self.clients.remote())).await?,
            None => self.clients.plain(Class::Write),
        };
        let client = client.acting_for(caller_of(admitted.holder));
        let client = client.arrived_at(Some(admitted.arrived));
        let pending = send(&client, admitted.route.operation, &events, &details)?;
        let mut sent = SentWrite::new(pending, json, admitted.deadline);
        let (mut results, json) = sent.results().await?;
        if admitted.route.operation == CREATE_TRANSFERS && adorning::has_outdated(&results) {
            Box::pin(self.follow_holds(admitted, &client, &events, &details, &mut results)).await?;
        }
        drop(details);
        if !options.is_plain() {
            let adorned = self.adorn_results(admitted, event, statuses, events, results, json);
            return Box::pin(adorned).await;
        }
        let mut text = Vec::with_capacity(6 * results.len() + 3);
        encode::results(&mut text, event, statuses, &events, &results);
        Ok(json.finish_with(text))
    }

    /// Returns the memory budget for a write. Slow writes, which wait for other regions or for more replicas, have a
    /// separate budget from all other writes.
    pub(crate) const fn budget_of_writes(&self, is_slow: bool) -> &Arc<Budget> {
        if is_slow {
            &self.slow_writes
        } else {
            &self.writes
        }
    }

    /// Sends amendments of accounts, and blocks until they are answered.
    fn amend(
        &self,
        admitted: &Admitted,
        event: &Record,
        statuses: &Statuses,
        list: List,
    ) -> Result<Response, Problem> {
        let events = &list.records[..];
        let _thread = self.group_reads.take(admitted.holder, 1)?;
        let share = self
            .writes
            .take(admitted.holder, memory_for(events.len() / event.bytes))?;
        let request_timeout = timeout_of(&admitted.parameters.options);
        let results = self
            .clients
            .with_groups(admitted.holder, request_timeout, |client| {
                rules::amend(client, events)
            })?;
        let mut text = Vec::new();
        encode::results(&mut text, event, statuses, events, &results);
        text.push(b'\n');
        Ok(response::json(text, share))
    }

    /// Returns the client for a request's reads.
    fn reader(&self, admitted: &Admitted) -> Result<LedgerClient, Problem> {
        let route = admitted.route;
        let class = match admitted.holder {
            Some(Holder::Auditor(_)) => Class::Audit,
            _ if admitted.parameters.options.by_value_date != 0 => Class::Scan,
            _ if matches!(
                route.form,
                Form::Query(..)
                    | Form::Resource(
                        Resource::Statement
                            | Resource::Extremes
                            | Resource::TrialBalance
                            | Resource::Transactions
                    )
            ) =>
            {
                Class::Scan
            }
            _ if [LOOKUP_TRANSFERS, CREATE_TRANSFERS].contains(&route.operation) => {
                Class::TransferLookup
            }
            _ => Class::Lookup,
        };
        if matches!(route.form, Form::Write(..) | Form::Resource(_)) {
            return Ok(self
                .clients
                .plain(class)
                .acting_for(caller_of(admitted.holder)));
        }
        let client = match admitted.parameters.options.max_staleness_ms.get() {
            FROM_LEADERS => self.clients.plain(class),
            ms => self.clients.fresh(class, ms)?,
        };
        let client = client.acting_for(caller_of(admitted.holder));
        Ok(match admitted.parameters.options.ledger.get() {
            0 => client.with_duplicates(),
            ledger => client.reading_group_of(ledger),
        })
    }

    /// Executes a lookup or a query. `share` is the memory that was reserved for its rows without details.
    async fn read(
        &self,
        admitted: &Admitted,
        row: &'static Record,
        mut share: Share,
        page: Option<Page>,
    ) -> Result<Response, Problem> {
        let (route, client) = (admitted.route, self.reader(admitted)?);
        let client = client.arrived_at(Some(admitted.arrived));
        let reply = call(&client, route.operation, &admitted.parameters.record).map_err(unsent)?;
        let client = client.arrived_at(None);
        let found = timeout_at(admitted.deadline, reply).await.map_err(late)?;
        let mut found = found.map_err(unavailable)?;
        if admitted.parameters.options.ledger != 0 && !found.is_empty() {
            let is_there = admitted.in_time(Box::pin(is_in_named_ledger(&client, admitted)));
            if !is_there.await? {
                found.clear();
            }
        }
        // Several groups may have a row for the same key.
        let count = found.len() / row.bytes;
        share.grow_to(memory_for(count))?;
        if admitted.parameters.options.by_value_date != 0 {
            share.grow_to(VALUE_DATES_BYTES)?;
            let now = self.clients.clock.wall();
            let dated = Box::pin(adorning::by_value_date(&client, admitted, &mut found, now));
            admitted.in_time(dated).await?;
        }
        if let Form::Get(key, _) = route.form
            && found.is_empty()
        {
            let id = admitted
                .parameters
                .named(key.fields[0].get(&admitted.parameters.record));
            let cause = format!("nothing has the id {id}, or had it at the given time");
            return Err(NOT_FOUND.because(cause));
        }
        let page = page.map(|page| page.with_splits(client.splits_max()));
        let is_hold = matches!(route.form, Form::Get(..)) && adorning::is_hold(row, &found);
        let (mut response, cursor) = if is_hold || !admitted.parameters.options.is_plain() {
            let (rows, cursor) = page.map_or((&found[..], None), |page| page.cut(row, &found));
            let rows = rows.to_vec();
            drop(found);
            let adorned = self.adorn_rows(admitted, client, row, rows, share);
            (Box::pin(adorned).await?, cursor)
        } else {
            let encode = move || {
                let (rows, cursor) = page.map_or((&found[..], None), |page| page.cut(row, &found));
                let mut text = Vec::with_capacity(count * ROW_TEXT_BYTES);
                encode::found(&mut text, &route.form, row, rows);
                Ok((Reply::new(share).finish_with(text), cursor))
            };
            match count > INLINE_ROWS_MAX {
                true => Box::pin(blocking(encode)).await?,
                false => encode()?,
            }
        };
        if let Some(Ok(cursor)) = cursor.map(HeaderValue::try_from) {
            response.headers_mut().insert(NEXT_CURSOR, cursor);
        }
        Ok(response)
    }

    /// Executes a read of one group, and blocks until it is answered.
    fn read_group(
        &self,
        admitted: &Admitted,
        record: &Record,
        share: Share,
    ) -> Result<Response, Problem> {
        let (options, operation) = (&admitted.parameters.options, admitted.route.operation);
        let group = GroupId(options.group.get().into());
        let send = |client: &mut engine::Client| {
            client
                .request(group, operation, Bytes::new())
                .map_err(unread)
        };
        let send = |client: &mut engine::Client| match group.0 < client.layout().groups {
            true => send(client),
            false => client
                .with_directory(|client, directory| match directory.groups() - 1 {
                    last if group.0 > last => {
                        Err(NOT_FOUND.because(format!("the cluster has the groups 0 to {last}")))
                    }
                    _ => send(client),
                })
                .map_err(unread)?,
        };
        let reply = self
            .clients
            .with_groups(admitted.holder, timeout_of(options), send)?;
        let reply = reply.get(..record.bytes);
        let mut text = Vec::new();
        encode::record(
            &mut text,
            record,
            reply.ok_or_else(|| unavailable("the reply is too short"))?,
        );
        text.push(b'\n');
        Ok(response::json(text, share))
    }
}

impl Admitted {
    /// Awaits some reads, and fails if they do not finish before the request's deadline.
    async fn in_time<T>(
        &self,
        reads: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        timeout_at(self.deadline, reads).await.map_err(late)?
    }

    /// Reads the body, and returns it with its share of the memory budget.
    async fn receive(
        &self,
        caller: &Caller,
        budget: &Arc<Budget>,
        request: &Parts,
        body: &mut Incoming,
    ) -> Result<(Vec<u8>, Share), Problem> {
        check_declaration(request)?;
        let too_large = || {
            let most = BODY_BYTES_MAX >> 20;
            TOO_LARGE.because(format!(
                "the body has more than {most} MiB; send several requests"
            ))
        };
        let announced = body.size_hint().lower().try_into().ok();
        let announced = announced
            .filter(|bytes| *bytes <= BODY_BYTES_MAX)
            .ok_or_else(too_large)?;
        let mut share = budget.take(self.holder, announced)?;
        let mut text = Vec::with_capacity(announced);
        let read = async {
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|error| MALFORMED.because(error.to_string()))?;
                let data = frame.data_ref().map_or(&[][..], |data| data);
                let length = text.len() + data.len();
                if length > BODY_BYTES_MAX {
                    return Err(too_large());
                }
                // A chunked body announces no length, so more memory is reserved as it grows.
                if length > text.capacity() {
                    share.grow_to(BODY_BYTES_MAX.min(2 * length))?;
                    text.reserve_exact(share.amount() - text.len());
                }
                text.extend_from_slice(data);
            }
            Ok(())
        };
        // A body that has arrived with its head needs no timer.
        let late = async {
            sleep(ARRIVAL_TIME).await;
            let seconds = ARRIVAL_TIME.as_secs();
            Err(BODY_LATE.because(format!("send the body within {seconds} s")))
        };
        read.or(late).await?;
        // The token or certificate may have expired or been revoked while the body arrived.
        caller.holder()?;
        if text.starts_with(&[0x1f, 0x8b]) {
            return Err(compressed("gzip"));
        }
        Ok((text, share))
    }
}

/// Reads the rest of a refused body. A client that is still sending would otherwise get a reset of
/// its connection in place of the refusal.
pub(crate) async fn discard(body: &mut Incoming) {
    let read = async { while let Some(Ok(_)) = body.frame().await {} };
    // If the body does not end in time, the connection is closed after the response.
    let _ = timeout(ARRIVAL_TIME, read).await;
}

/// Returns the response to a request that has failed.
pub(crate) async fn refuse(problem: Problem, request: &Parts, body: &mut Incoming) -> Response {
    if *problem.kind != BODY_LATE && !request.headers.contains_key(EXPECT) {
        discard(body).await;
    }
    let is_wrong_method = *problem.kind == WRONG_METHOD;
    let mut response = response::refusal(problem, &request.headers);
    if is_wrong_method && let Ok(methods) = HeaderValue::from_str(&methods(request.uri.path())) {
        response.headers_mut().insert(ALLOW, methods);
    }
    response
}

/// Returns the error for a request that is still waiting when the API has to stop.
fn stopped(request: &Parts) -> Problem {
    let mut writes = ROUTES
        .iter()
        .filter(|route| route.writes() && request.method == route.method());
    match writes.any(|route| route.matches(request.uri.path()).is_some()) {
        true => outcome_unknown("the node is stopping"),
        false => UNAVAILABLE.because("the node is stopping; ask another one"),
    }
}

/// Refuses a body that is not declared as JSON, or is compressed.
fn check_declaration(request: &Parts) -> Result<(), Problem> {
    let declared = header(request, CONTENT_TYPE.as_str()).unwrap_or_default();
    let media_type = declared.split(';').next().unwrap_or_default();
    if !media_type.trim().eq_ignore_ascii_case(JSON) {
        let fix = format!("add the header  Content-Type: {JSON}");
        return Err(NOT_JSON.because(format!("its type is {}; {fix}", quoted(declared))));
    }
    match header(request, CONTENT_ENCODING.as_str()).map(str::trim) {
        // Some clients name the character set in this header.
        Some(encoding)
            if !["", "identity", "utf-8"]
                .iter()
                .any(|plain| encoding.eq_ignore_ascii_case(plain)) =>
        {
            Err(compressed(encoding))
        }
        _ => Ok(()),
    }
}

fn compressed(encoding: &str) -> Problem {
    NOT_JSON.because(format!(
        "the body is compressed with {}; send it uncompressed",
        quoted(encoding)
    ))
}

/// Lists the methods of a path, as the header `Allow` does.
fn methods(path: &str) -> String {
    let routes = ROUTES.iter().filter(|route| route.matches(path).is_some());
    let all = routes
        .map(Route::method)
        .chain((path == DESCRIPTION_PATH).then_some("GET"));
    Vec::from_iter(all).join(", ")
}

fn timeout_of(options: &Options) -> Duration {
    Duration::from_millis(options.timeout_ms.get().into())
}

fn durability(options: &Options, is_remote: bool) -> Result<Option<Durability>, Problem> {
    match (options.copies.get(), options.copy_on.get()) {
        (0, 0) => Ok(None),
        _ if is_remote => {
            Err(IMPOSSIBLE.because("a payment to another region takes neither copies nor copy_on"))
        }
        (copies, 0) => Ok(Some(Durability::Copies(copies))),
        (0, node) => Ok(Some(Durability::CopyOn(node))),
        _ => Err(IMPOSSIBLE.because("give either copies or copy_on")),
    }
}

/// Returns the API error for a write that was sent but returned no results.
pub(crate) fn failed_write(error: LedgerClientError) -> Problem {
    match error {
        LedgerClientError::Refused(_) => unavailable(error),
        _ if is_planted(Mutant::UnknownOutcomeDenied) => unavailable(error),
        error => outcome_unknown(&error.to_string()),
    }
}

pub(crate) fn outcome_unknown(cause: &str) -> Problem {
    OUTCOME_UNKNOWN.because(format!(
        "{cause}, and the write may still happen; send the same request with the same ids to \
         any node, which executes it at most once"
    ))
}

/// Returns whether the account of a read is in the ledger that the request names. The client reads only that ledger's
/// group, but the group may have other ledgers too.
async fn is_in_named_ledger(client: &LedgerClient, admitted: &Admitted) -> Result<bool, Problem> {
    let parameters = &admitted.parameters;
    // Every record with an account begins with that account's id.
    let id = parameters.record.first_chunk().copied().unwrap_or_default();
    let reply = client.lookup_accounts(&[u128::from_le_bytes(id)]);
    let accounts = reply.map_err(unsent)?.await.map_err(unavailable)?;
    Ok(accounts
        .iter()
        .any(|one| one.ledger == parameters.options.ledger))
}

fn late(_: tokio::time::error::Elapsed) -> Problem {
    unavailable("the cluster has not answered in time")
}

pub(crate) fn unsent(error: LedgerClientError) -> Problem {
    match error {
        LedgerClientError::Busy => BUSY.because(error.to_string()),
        LedgerClientError::TooMuch => TOO_LARGE.because(error.to_string()),
        error => unavailable(error),
    }
}

fn check_rights(holder: Option<Holder>, route: &Route) -> Result<(), Problem> {
    // A node's certificate has no rights in this API, because only the cores know whether that node is
    // still a member.
    let is_allowed =
        |holder: &Holder| !holder.is_node() && engine::access::allows(holder, route.operation);
    match holder.filter(|holder| !is_allowed(holder)) {
        None => Ok(()),
        Some(holder) => Err(FORBIDDEN.because(format!(
            "{holder} may not call {}; writes need a client's certificate or token, and reads an auditor's or, except for refusals, a client's",
            route.name
        ))),
    }
}

/// Refuses the requests that a web page makes through its visitor's browser. That browser can reach the loopback and
/// may have a certificate. The only exception is reads by the API's own page.
pub(crate) fn refuse_web_pages(request: &Parts, needs_credential: bool) -> Result<(), Problem> {
    let is_of_a_page = header(request, "sec-fetch-site")
        .is_some_and(|site| site != "none" && (site != "same-origin" || request.method != "GET"));
    if is_of_a_page || request.headers.contains_key(ORIGIN) {
        return Err(FORBIDDEN.because("a web page may not use this API; call it from a server"));
    }
    // Prevent DNS rebinding, in which a web page points its own host name at the loopback.
    let host = header(request, HOST.as_str()).unwrap_or("localhost");
    let name = host
        .rsplit_once(':')
        .filter(|(_, port)| !port.ends_with(']'));
    let name = name.map_or(host, |(name, _)| name).trim_matches(['[', ']']);
    let is_local = name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok();
    match needs_credential || is_local {
        true => Ok(()),
        false => Err(FORBIDDEN.because(format!(
            "the host {} is refused without TLS or tokens; use localhost or an IP address, and let a proxy forward its client's Host header",
            quoted(host)
        ))),
    }
}

#[test]
fn the_future_of_a_request_stays_small() {
    fn bytes_of<A, B, C, F>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }
    let bytes = bytes_of(Handler::answer);
    assert!(bytes <= 4 << 10, "it has {bytes} bytes; box the new step");
}
