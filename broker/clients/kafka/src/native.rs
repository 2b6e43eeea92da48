//! Bindings for librdkafka features that rust-rdkafka lacks: topic descriptions with IDs, incremental config changes,
//! fetch queues, tokens with SASL extensions, admin client errors, and the release of freed memory. This is the
//! project's only module with unsafe code.
//!
//! A request blocks until Kafka responds or the request times out. Call it on a thread that may block.
//!
//! Ownership rules:
//! - librdkafka copies all arguments, so they can be dropped when a call returns.
//! - Response data belongs to its event, and is copied before the event is dropped.
//! - Nothing outlives the client, which the caller borrows.

#![expect(unsafe_code, reason = "rust-rdkafka does not wrap these functions of librdkafka")]

mod fetch_queue;
mod memory;

pub use fetch_queue::{FetchEvent, FetchedRecord, TopicQueue};
pub use memory::release_freed_memory;

use crate::context::Context;
use crate::security::Login;
use rdkafka::bindings as native;
use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use std::error::Error;
use std::ffi::{CStr, CString, c_char, c_int};
use std::ptr::{NonNull, null_mut};
use std::time::Duration;
use tidemill_contract::topics::{Alteration, Topic, TopicId};

/// How much longer than a request its answer may take. librdkafka itself answers when the time of the request is over.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// What a client of the admin API has to report for [`serve`].
pub(crate) const SERVED_EVENTS: i32 =
    native::RD_KAFKA_EVENT_ERROR | native::RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH;
/// Events that [`serve`] handles at a time. What is left waits for the next time.
const EVENTS_MAX: usize = 100;

/// A topic as Kafka's metadata have it.
pub(crate) struct TopicDescription {
    /// False if the permissions were not requested, or if Kafka does not report them.
    pub(crate) is_writable: bool,
    pub(crate) name: String,
    /// `None` if this Kafka gives its topics no ids.
    pub(crate) id: Option<TopicId>,
    pub(crate) partitions: Vec<PartitionDescription>,
}

pub(crate) struct PartitionDescription {
    pub(crate) replicas: usize,
    pub(crate) in_sync: usize,
    pub(crate) has_leader: bool,
}

/// Kafka refused what was asked of one topic.
#[derive(Debug)]
pub(crate) struct TopicRefusal {
    pub(crate) topic: String,
    pub(crate) code: RDKafkaErrorCode,
    /// In Kafka's words.
    pub(crate) reason: String,
}

/// Passes what the client has reported to its context. Call it before each request.
pub(crate) fn serve(client: &Client<Context>) {
    let context = client.context();
    context.rebootstrap_if_needed(client);
    // SAFETY: the caller borrows the client, so it outlives the queue. An event is read before it is dropped.
    unsafe {
        let queue = native::rd_kafka_queue_get_main(client.native_ptr());
        let Ok(queue) = Owned::new(queue, native::rd_kafka_queue_destroy) else { return };
        for _ in 0..EVENTS_MAX {
            let event = native::rd_kafka_queue_poll(queue.pointer(), 0);
            let Ok(event) = Owned::new(event, native::rd_kafka_event_destroy) else { return };
            // Important log lines also arrive as errors, and the client gets tokens without a request.
            if native::rd_kafka_event_type(event.pointer()) == native::RD_KAFKA_EVENT_ERROR {
                let code = native::rd_kafka_event_error(event.pointer());
                let reason = text(native::rd_kafka_event_error_string(event.pointer()));
                context.error(KafkaError::Global(code.into()), &reason);
            }
        }
    }
}

/// How many Kafka brokers the client has learned of.
pub(crate) fn known_brokers<C: ClientContext>(client: &Client<C>) -> usize {
    let mut count = 0;
    // SAFETY: the ids are this side's to free, with the function for it.
    unsafe {
        let ids = native::rd_kafka_brokers_learned_ids(client.native_ptr(), &raw mut count);
        native::rd_kafka_mem_free(client.native_ptr(), ids.cast());
    }
    count
}

/// Names brokers, as `bootstrap.servers` does, to a client that runs.
pub(crate) fn add_brokers<C: ClientContext>(client: &Client<C>, servers: &str) {
    let Ok(servers) = CString::new(servers) else { return };
    // SAFETY: the list is copied.
    unsafe { native::rd_kafka_brokers_add(client.native_ptr(), servers.as_ptr()) };
}

pub(crate) fn give_token<C: ClientContext>(client: &Client<C>, login: &Login) {
    let given = login.token.clone().map_err(Box::<dyn Error>::from).and_then(|token| {
        // librdkafka uses the principal only in its debug log.
        let (value, principal) = (CString::new(token.value)?, c"tidemill");
        let extensions = login.extensions.iter().flat_map(|(name, value)| [name.as_str(), value]);
        let extensions = extensions.map(CString::new).collect::<Result<Vec<_>, _>>()?;
        let mut pointers: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();
        let mut reason = [0; 256];
        // SAFETY: the arguments live until the call returns, which copies them.
        let code = unsafe {
            native::rd_kafka_oauthbearer_set_token(
                client.native_ptr(),
                value.as_ptr(),
                i64::try_from(token.expires.as_millis()).unwrap_or(i64::MAX),
                principal.as_ptr(),
                pointers.as_mut_ptr(),
                pointers.len(),
                reason.as_mut_ptr(),
                reason.len(),
            )
        };
        if RDKafkaErrorCode::from(code) == RDKafkaErrorCode::NoError {
            return Ok(());
        }
        // SAFETY: librdkafka ends the reason with a zero byte.
        Err(unsafe { text(reason.as_ptr()) }.into())
    });
    if let Err(error) = given {
        let reason = CString::new(error.to_string()).unwrap_or_default();
        // SAFETY: the reason is copied.
        unsafe { native::rd_kafka_oauthbearer_set_token_failure(client.native_ptr(), reason.as_ptr()) };
    }
}

/// Asks for `topics` by name, which makes none of them. A topic that does not exist is refused as
/// [`RDKafkaErrorCode::UnknownTopicOrPartition`].
///
/// # Errors
///
/// What keeps all topics from being described.
pub(crate) fn describe_topics(
    client: &Client<Context>,
    topics: &[String],
    with_permissions: bool,
    limit: Duration,
) -> KafkaResult<Vec<Result<TopicDescription, TopicRefusal>>> {
    let names = topics.iter().map(|name| CString::new(name.as_str())).collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<*const c_char> = names.iter().map(|name| name.as_ptr()).collect();
    // SAFETY: the pointers are those of `names`, which lives until the end of this function.
    let wanted = unsafe {
        let wanted = native::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len());
        Owned::new(wanted, native::rd_kafka_TopicCollection_destroy)?
    };
    let event = request(client, limit, |client, options, queue| {
        // SAFETY: all four live until the call returns.
        unsafe {
            native::rd_kafka_error_destroy(native::rd_kafka_AdminOptions_set_include_authorized_operations(
                options,
                with_permissions.into(),
            ));
            native::rd_kafka_DescribeTopics(client, wanted.pointer(), options, queue);
        }
    })?;
    // SAFETY: the event answers the request above and lives longer than what is read of it.
    unsafe {
        let result = native::rd_kafka_event_DescribeTopics_result(event.pointer());
        if result.is_null() {
            return Err(KafkaError::NoMessageReceived);
        }
        let mut count = 0;
        let described = native::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
        Ok(elements(described, count).map(|topic| read_topic(topic)).collect())
    }
}

/// Returns the topics that Kafka rejected, with Kafka's messages, which rust-rdkafka omits.
///
/// # Errors
///
/// The request failed. Any of the topics may have been created.
pub(crate) fn create_topics(
    client: &Client<Context>,
    topics: &[Topic],
    validate_only: bool,
    limit: Duration,
) -> KafkaResult<Vec<TopicRefusal>> {
    let new = topics.iter().map(new_topic).collect::<KafkaResult<Vec<_>>>()?;
    let mut pointers: Vec<_> = new.iter().map(Owned::pointer).collect();
    let event = request(client, limit, |client, options, queue| {
        // SAFETY: all pointers are valid until the calls return. The setters write no message to a buffer of size 0.
        // They fail only for a value out of range, and `request` has set the same limit.
        unsafe {
            native::rd_kafka_AdminOptions_set_validate_only(options, validate_only.into(), null_mut(), 0);
            native::rd_kafka_AdminOptions_set_operation_timeout(options, milliseconds(limit), null_mut(), 0);
            native::rd_kafka_CreateTopics(client, pointers.as_mut_ptr(), pointers.len(), options, queue);
        }
    })?;
    // SAFETY: the event is the response to the request above, and outlives the reads.
    unsafe {
        refusals(
            native::rd_kafka_event_CreateTopics_result(event.pointer()),
            native::rd_kafka_CreateTopics_result_topics,
            native::rd_kafka_topic_result_name,
            native::rd_kafka_topic_result_error,
            native::rd_kafka_topic_result_error_string,
        )
    }
}

fn new_topic(topic: &Topic) -> KafkaResult<Owned<native::rd_kafka_NewTopic_t>> {
    let (name, mut reason) = (CString::new(topic.name.as_str())?, [0; 256]);
    // SAFETY: all strings are copied. librdkafka ends the reason with a zero byte.
    unsafe {
        let new = native::rd_kafka_NewTopic_new(
            name.as_ptr(),
            topic.partitions,
            topic.replication_factor,
            reason.as_mut_ptr(),
            reason.len(),
        );
        let new = Owned::new(new, native::rd_kafka_NewTopic_destroy)
            .map_err(|_| KafkaError::AdminOpCreation(text(reason.as_ptr())))?;
        for (key, value) in topic.settings.iter().chain(&topic.preferences) {
            let (key, value) = (CString::new(*key)?, CString::new(value.as_str())?);
            // It fails only for a null key.
            native::rd_kafka_NewTopic_set_config(new.pointer(), key.as_ptr(), value.as_ptr());
        }
        Ok(new)
    }
}

/// Changes the settings that `alterations` name, and no other. Returns what Kafka refused; everything else is changed.
///
/// # Errors
///
/// What kept everything from being changed, or Kafka did not answer and any part may have been changed.
pub(crate) fn alter_topics(
    client: &Client<Context>,
    alterations: &[Alteration],
    limit: Duration,
) -> KafkaResult<Vec<TopicRefusal>> {
    let resources = alterations.iter().map(alteration).collect::<KafkaResult<Vec<_>>>()?;
    let mut pointers: Vec<_> = resources.iter().map(Owned::pointer).collect();
    let event = request(client, limit, |client, options, queue| {
        // SAFETY: the pointers are those of `resources`, which lives until the end of this function; so do the others.
        unsafe {
            native::rd_kafka_IncrementalAlterConfigs(
                client,
                pointers.as_mut_ptr(),
                pointers.len(),
                options,
                queue,
            );
        }
    })?;
    // SAFETY: the event answers the request above and lives longer than what is read of it.
    unsafe {
        refusals(
            native::rd_kafka_event_IncrementalAlterConfigs_result(event.pointer()),
            native::rd_kafka_IncrementalAlterConfigs_result_resources,
            native::rd_kafka_ConfigResource_name,
            native::rd_kafka_ConfigResource_error,
            native::rd_kafka_ConfigResource_error_string,
        )
    }
}

fn alteration(wanted: &Alteration) -> KafkaResult<Owned<native::rd_kafka_ConfigResource_t>> {
    let topic = CString::new(wanted.topic.as_str())?;
    // SAFETY: the name is copied.
    let resource = unsafe {
        let kind = native::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
        let resource = native::rd_kafka_ConfigResource_new(kind, topic.as_ptr());
        Owned::new(resource, native::rd_kafka_ConfigResource_destroy)?
    };
    for (key, value) in &wanted.settings {
        let (key, value) = (CString::new(*key)?, CString::new(value.as_str())?);
        let set = native::rd_kafka_AlterConfigOpType_t::RD_KAFKA_ALTER_CONFIG_OP_TYPE_SET;
        // SAFETY: key and value are copied. An error that comes back is this side's to destroy.
        unsafe {
            let error = native::rd_kafka_ConfigResource_add_incremental_config(
                resource.pointer(),
                key.as_ptr(),
                set,
                value.as_ptr(),
            );
            if !error.is_null() {
                let reason = text(native::rd_kafka_error_string(error));
                native::rd_kafka_error_destroy(error);
                return Err(KafkaError::AdminOpCreation(reason));
            }
        }
    }
    Ok(resource)
}

/// Returns the rejected topics of an admin result. The other arguments are librdkafka's accessors for its type.
///
/// # Safety
///
/// `result` is null, or a live event of the type that `list` expects.
unsafe fn refusals<T>(
    result: *const native::rd_kafka_event_t,
    list: unsafe extern "C" fn(*const native::rd_kafka_event_t, *mut usize) -> *mut *const T,
    name: unsafe extern "C" fn(*const T) -> *const c_char,
    error: unsafe extern "C" fn(*const T) -> native::rd_kafka_resp_err_t,
    reason: unsafe extern "C" fn(*const T) -> *const c_char,
) -> KafkaResult<Vec<TopicRefusal>> {
    if result.is_null() {
        return Err(KafkaError::NoMessageReceived);
    }
    // SAFETY: the event owns the array, its elements and their strings.
    unsafe {
        let mut count = 0;
        let topics = list(result, &raw mut count);
        let refusal = |topic| {
            let code = RDKafkaErrorCode::from(error(topic));
            (code != RDKafkaErrorCode::NoError).then(|| TopicRefusal {
                topic: text(name(topic)),
                code,
                reason: text(reason(topic)),
            })
        };
        Ok(elements(topics, count).filter_map(refusal).collect())
    }
}

/// Lets `send` send a request, and waits for the answer.
fn request(
    client: &Client<Context>,
    limit: Duration,
    send: impl FnOnce(
        *mut native::rd_kafka_t,
        *mut native::rd_kafka_AdminOptions_t,
        *mut native::rd_kafka_queue_t,
    ),
) -> KafkaResult<Owned<native::rd_kafka_event_t>> {
    let client = client.native_ptr();
    // SAFETY: the caller borrows the client, so it outlives the queue, the options and the event. An answer that comes
    // after the queue is destroyed is dropped by librdkafka.
    unsafe {
        let queue = Owned::new(native::rd_kafka_queue_new(client), native::rd_kafka_queue_destroy)?;
        let any = native::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY;
        let options = native::rd_kafka_AdminOptions_new(client, any);
        let options = Owned::new(options, native::rd_kafka_AdminOptions_destroy)?;
        let mut reason = [0; 256];
        let code = native::rd_kafka_AdminOptions_set_request_timeout(
            options.pointer(),
            milliseconds(limit),
            reason.as_mut_ptr(),
            reason.len(),
        );
        if RDKafkaErrorCode::from(code) != RDKafkaErrorCode::NoError {
            return Err(KafkaError::AdminOpCreation(text(reason.as_ptr())));
        }
        send(client, options.pointer(), queue.pointer());
        let event = native::rd_kafka_queue_poll(queue.pointer(), milliseconds(limit + ANSWER_MAX));
        if event.is_null() {
            return Err(KafkaError::AdminOp(RDKafkaErrorCode::OperationTimedOut));
        }
        let event = Owned::new(event, native::rd_kafka_event_destroy)?;
        let code = RDKafkaErrorCode::from(native::rd_kafka_event_error(event.pointer()));
        if code == RDKafkaErrorCode::NoError { Ok(event) } else { Err(KafkaError::AdminOp(code)) }
    }
}

/// # Safety
///
/// `topic` is a part of an answer that is still there.
unsafe fn read_topic(
    topic: *const native::rd_kafka_TopicDescription_t,
) -> Result<TopicDescription, TopicRefusal> {
    // SAFETY: the caller's promise holds for everything that the topic consists of.
    unsafe {
        let name = text(native::rd_kafka_TopicDescription_name(topic));
        let error = native::rd_kafka_TopicDescription_error(topic);
        if !error.is_null() {
            let code = RDKafkaErrorCode::from(native::rd_kafka_error_code(error));
            return Err(TopicRefusal {
                topic: name,
                code,
                reason: text(native::rd_kafka_error_string(error)),
            });
        }
        let mut count = 0;
        let partitions = native::rd_kafka_TopicDescription_partitions(topic, &raw mut count);
        let partition = |partition| {
            let mut replicas = 0;
            native::rd_kafka_TopicPartitionInfo_replicas(partition, &raw mut replicas);
            let has_leader = !native::rd_kafka_TopicPartitionInfo_leader(partition).is_null();
            let mut in_sync = 0;
            native::rd_kafka_TopicPartitionInfo_isr(partition, &raw mut in_sync);
            PartitionDescription { replicas, in_sync, has_leader }
        };
        let mut permitted = 0;
        let operations = native::rd_kafka_TopicDescription_authorized_operations(topic, &raw mut permitted);
        let write = native::rd_kafka_AclOperation_t::RD_KAFKA_ACL_OPERATION_WRITE;
        Ok(TopicDescription {
            is_writable: (0..permitted).any(|index| *operations.add(index) == write),
            name,
            id: read_id(native::rd_kafka_TopicDescription_topic_id(topic)),
            partitions: elements(partitions, count).map(partition).collect(),
        })
    }
}

/// # Safety
///
/// `id` is a part of an answer that is still there.
unsafe fn read_id(id: *const native::rd_kafka_Uuid_t) -> Option<TopicId> {
    // SAFETY: the caller's promise.
    let (high, low) = unsafe {
        (native::rd_kafka_Uuid_most_significant_bits(id), native::rd_kafka_Uuid_least_significant_bits(id))
    };
    TopicId::from_bits(high.cast_unsigned(), low.cast_unsigned())
}

/// The elements of an array, without those that are null.
///
/// # Safety
///
/// `array` has `count` elements, or is null.
unsafe fn elements<T>(array: *mut *const T, count: usize) -> impl Iterator<Item = *const T> {
    let count = if array.is_null() { 0 } else { count };
    // SAFETY: the caller's promise: each index is within the array.
    (0..count).map(move |index| unsafe { *array.add(index) }).filter(|element| !element.is_null())
}

/// # Safety
///
/// `text` ends with a zero byte, or is null.
unsafe fn text(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: the caller's promise.
    unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

fn milliseconds(time: Duration) -> c_int {
    c_int::try_from(time.as_millis()).unwrap_or(c_int::MAX)
}

/// An object of librdkafka that is destroyed when it is dropped.
struct Owned<T> {
    object: NonNull<T>,
    destroy: unsafe extern "C" fn(*mut T),
}

impl<T> Owned<T> {
    /// # Safety
    ///
    /// `object` is null or belongs to the caller, nobody else destroys it, and `destroy` does.
    unsafe fn new(object: *mut T, destroy: unsafe extern "C" fn(*mut T)) -> KafkaResult<Self> {
        let object = NonNull::new(object)
            .ok_or_else(|| KafkaError::AdminOpCreation("librdkafka cannot create the request".to_owned()))?;
        Ok(Self { object, destroy })
    }

    fn pointer(&self) -> *mut T {
        self.object.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: `new` got the object for itself, and this is the only place that destroys it.
        unsafe { (self.destroy)(self.object.as_ptr()) }
    }
}
