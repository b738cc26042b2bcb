//! Requests to the cluster API. Each tries the servers once, and returns a response with any status.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use client::AnyRequest;

use crate::remote::endpoint::EndpointArgs;
use crate::remote::file_body::FileBody;
use crate::remote::response::Response;
use crate::runtime::block_on;

/// Time limit for each piece of a download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(120);

impl EndpointArgs {
    /// Sends a GET request to the first server that responds.
    ///
    /// # Errors
    /// No server responds.
    pub(crate) fn get(&self, path: &str) -> Result<Response> {
        self.act(AnyRequest::get(path), Duration::ZERO)
    }

    /// Sends an action to the first reachable server. `extra` is added to the time limit.
    ///
    /// # Errors
    /// No server responds, or the response did not arrive in time. In that case the server may have executed the
    /// action.
    pub(crate) fn act(&self, request: AnyRequest, extra: Duration) -> Result<Response> {
        let client = self.operator()?;
        Ok(block_on(client.first_answer(request.waiting(extra)))??.into())
    }

    /// Writes the response body of the first reachable server to `to`. Returns the body of an error response in the
    /// answer. `extra` is added to the time limit for the first byte.
    ///
    /// # Errors
    /// No server is reachable, or the body is incomplete or cannot be written.
    pub(crate) fn download(&self, path: &str, to: &mut dyn Write, extra: Duration) -> Result<Response> {
        let (client, longest) = (self.operator()?, self.timeout.max(DOWNLOAD_TIMEOUT));
        block_on(async {
            let mut pieces = client.stream(AnyRequest::get(path).waiting(longest - self.timeout + extra)).await?;
            if pieces.status != 200 {
                return Ok(pieces.whole().await?.into());
            }
            // No retry at another server after this point: its body could differ.
            while let Some(piece) = pieces.next(longest).await? {
                to.write_all(&piece)?;
            }
            Ok(Response { status: 200, body: String::new() })
        })?
    }

    /// Sends a file to the first reachable server in a PUT request. `extra` is added to the time limit.
    ///
    /// # Errors
    /// No server is reachable, the file cannot be read, or the response did not arrive in time. In the last case the
    /// server may have executed the request.
    pub(crate) fn upload(&self, path: &str, file: &Path, extra: Duration) -> Result<Response> {
        let (client, body) = (self.operator()?, FileBody::open(file)?);
        Ok(block_on(client.upload(AnyRequest::put(path).waiting(extra), body))??.into())
    }
}
