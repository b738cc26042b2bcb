//! Compares the wire names of the client's own types for answers with the server's OpenAPI document.

use codeq_client as sdk;
use codeq_testserver::TestServer;
use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
use serde_json::Value;

/// Records the names that a struct asks for.
struct Recorder<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for Recorder<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("there is no input"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

fn fields<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut fields: &'static [&'static str] = &[];
    assert!(T::deserialize(Recorder(&mut fields)).is_err());
    fields
}

/// Each member of a schema is a field or is listed as omitted. The client reads `warnings` apart from the types.
#[tokio::test]
async fn answers_have_the_names_of_the_openapi_document() {
    let server = TestServer::start().await;
    let document: Value = server.client().send(sdk::AnyRequest::get("/openapi.json")).await.unwrap().json().unwrap();
    server.stop().await;
    let check = |fields: &[&str], schema: &str, omitted: &str| {
        let members = document["components"]["schemas"][schema]["properties"].as_object().expect(schema);
        let mut members: Vec<&str> = members.keys().map(String::as_str).filter(|name| *name != "warnings").collect();
        let mut known: Vec<&str> = omitted.split_whitespace().collect();
        known.extend_from_slice(fields);
        members.sort_unstable();
        known.sort_unstable();
        assert_eq!(known, members, "{schema}");
    };
    check(fields::<sdk::Artifact>(), "Artifact", "");
    check(fields::<sdk::AttemptLog>(), "AttemptLog", "position");
    check(fields::<sdk::Batch>(), "Batch", "called");
    check(fields::<sdk::BatchCallback>(), "BatchCallbackState", "");
    check(fields::<sdk::BatchCounts>(), "BatchCounts", "");
    check(fields::<sdk::BatchHold>(), "BatchHold", "");
    check(fields::<sdk::BatchMember>(), "BatchMember", "payload payloadOmitted");
    check(fields::<sdk::BatchResult>(), "BatchResult", "");
    check(fields::<sdk::DeadLetterGroup>(), "DeadGroup", "errorSummary tenantId");
    check(fields::<sdk::Dependency>(), "Dependency", "");
    check(fields::<sdk::ErrorVariant>(), "ErrorVariant", "");
    check(
        fields::<sdk::Event>(),
        "TaskEvent",
        "actor count delayMs errorStack errorType from leaseMs position tenantId to type",
    );
    check(fields::<sdk::Extended>(), "Extended", "leaseUntil ok");
    check(fields::<sdk::Finished>(), "TaskAndResult", "");
    check(fields::<sdk::HistoryEntry>(), "HistoryEntry", "delayMs leaseMs position");
    check(
        fields::<sdk::Operation>(),
        "Operation",
        "commands estimatedTotal finishedAt request startedAt startedBy tenantId updatedAt",
    );
    check(fields::<sdk::OperationHold>(), "OperationHold", "");
    check(fields::<sdk::PendingWebhook>(), "Callback", "endedAt webhookId");
    check(fields::<sdk::Problem>(), "Problem", "leader leaderId numbers operation retryAfterSeconds scope title type");
    check(fields::<sdk::QueueCounts>(), "Depths", "");
    check(fields::<sdk::ResultRecord>(), "ResultRecord", "completedAt taskId");
    check(fields::<sdk::Run>(), "LastRun", "");
    check(
        fields::<sdk::Schedule>(),
        "Schedule",
        "batch blocked countsFromStart createdAt endAt lastSkipped overlap owner startAt task updatedAt version",
    );
    check(
        fields::<sdk::Task>(),
        "Task",
        "deadLetterTopic errorSummary idempotencyMode lastKnownLocation leaseUntil payloadBytes payloadEncoding \
         payloadPreview resultKey retry savedStateOmitted status traceState updatedAt",
    );
    check(fields::<sdk::TaskLogs>(), "TaskLogs", "");
    check(fields::<sdk::Waiting>(), "Waiting", "");
    check(fields::<sdk::Warning>(), "Warning", "");
    check(fields::<sdk::WorkerInfo>(), "Worker", "lastExtendAt nodes");
    check(fields::<sdk::WorkerProcess>(), "WorkerInstance", "lastClaimAt");
}
