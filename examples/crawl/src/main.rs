//! Measures a directory tree with a batch that grows: the task of each folder adds the tasks of its subfolders, and a
//! last task sums up all results.

use std::error::Error;
use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Parser, Subcommand};
use codeq_client::{BatchState, BatchTask, Children, Client, Failure, Job, NewBatch, NewTask, Paging};
use serde::{Deserialize, Serialize};

/// The queues of the folders and of the sum.
const FOLDERS: &str = "crawl.folder";
const SUMS: &str = "crawl.sum";

#[derive(Parser)]
#[command(about = "Count the folders, files and bytes of a directory tree with workers")]
struct Arguments {
    /// URLs of the servers, separated by commas
    #[arg(long, env = "CODEQ_ENDPOINTS", default_value = "http://127.0.0.1:8080", value_delimiter = ',')]
    endpoints: Vec<String>,
    #[command(subcommand)]
    part: Part,
}

#[derive(Subcommand)]
enum Part {
    /// Start a batch for a directory tree, wait for its end and print the sum
    Measure { folder: PathBuf },
    /// Work on the tasks of such batches until interrupted
    Work {
        /// Number of tasks processed concurrently
        #[arg(long, default_value_t = 32)]
        slots: usize,
        /// Length of the leases: if this worker crashes, another one can process its tasks after this time
        #[arg(long, default_value_t = 10)]
        lease_seconds: u64,
    },
}

/// The result of a task: the size of one folder, or of all.
#[derive(Default, Serialize, Deserialize)]
struct Size {
    folders: u64,
    files: u64,
    bytes: u64,
}

/// How far the sum has come. A later attempt continues from here.
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    cursor: Option<String>,
    sum: Size,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let Arguments { endpoints, part } = Arguments::parse();
    let client = Client::builder(endpoints).build()?;
    match part {
        Part::Measure { folder } => measure(&client, &folder.canonicalize()?).await,
        Part::Work { slots, lease_seconds } => {
            let worker = client.worker().slots(slots).lease(Duration::from_secs(lease_seconds));
            let worker = worker.handle(FOLDERS, crawl).handle(SUMS, |(): (), job| sum(job));
            worker.run(async { drop(tokio::signal::ctrl_c().await) }).await?;
            Ok(())
        }
    }
}

async fn measure(client: &Client, root: &Path) -> Result<(), Box<dyn Error>> {
    let last = BatchTask::from(NewTask::new(SUMS, &())?).after_all();
    let batch = NewBatch::new().name("crawl").task(last).task(NewTask::new(FOLDERS, &root)?);
    let id = client.create_batch(&batch).await?.batch_id;
    loop {
        match client.batch_details(&id).await?.state {
            BatchState::Running => tokio::time::sleep(Duration::from_millis(200)).await,
            BatchState::Succeeded => break,
            state => return Err(format!("the batch has ended as {state:?}; see codeq task list --batch {id}").into()),
        }
    }
    let members = client.batch_members(&id, &Paging::first(1)).await?.items;
    let last = members.first().ok_or("the batch has no task")?;
    let ended = client.finished(&last.task_id, Duration::from_secs(10)).await?.ok_or("the sum has no result")?;
    let Size { folders, files, bytes } = ended.result.value()?;
    Ok(writeln!(stdout(), "{folders} folders, {files} files, {bytes} bytes")?)
}

/// Measures the files of one folder, and adds a task for each subfolder.
async fn crawl(folder: PathBuf, job: Job) -> Result<Size, Failure> {
    let (size, subfolders) = tokio::task::spawn_blocking(move || read(&folder)).await??;
    if !subfolders.is_empty() {
        let tasks: Result<Vec<NewTask>, _> = subfolders.iter().map(|folder| NewTask::new(FOLDERS, folder)).collect();
        // If this attempt dies after the call, the next one adds only the subfolders that are new.
        job.add(Children::tasks(tasks?)).await?;
    }
    Ok(size)
}

/// Returns the size of a folder without its subfolders, and these in a fixed order.
fn read(folder: &Path) -> std::io::Result<(Size, Vec<PathBuf>)> {
    let (mut size, mut subfolders) = (Size { folders: 1, ..Size::default() }, Vec::new());
    for entry in folder.read_dir()? {
        let entry = entry?;
        let about = entry.metadata()?;
        if about.is_dir() {
            subfolders.push(entry.path());
        } else if about.is_file() {
            size.files += 1;
            size.bytes += about.len();
        }
    }
    subfolders.sort();
    Ok((size, subfolders))
}

/// Adds up the results of all folders, page by page.
async fn sum(job: Job) -> Result<Size, Failure> {
    let mut progress: Progress = job.saved("progress").await?.unwrap_or_default();
    loop {
        let first = Paging::first(500);
        let paging = progress.cursor.as_deref().map_or(first.clone(), |cursor| first.at(cursor));
        let page = job.client().batch_results(&job.task().batch_id, &paging).await?;
        for result in page.items {
            let Size { folders, files, bytes } = result.value()?;
            progress.sum.folders += folders;
            progress.sum.files += files;
            progress.sum.bytes += bytes;
        }
        let Some(next) = page.next else { return Ok(progress.sum) };
        progress.cursor = next.cursor().map(str::to_owned);
        job.save("progress", &progress).await?;
    }
}
