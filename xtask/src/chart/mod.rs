//! `cargo xtask chart`: renders the Helm chart and runs the result as containers. Kubernetes is not required, so
//! scheduling, volume provisioning, cert-manager and KEDA itself are not tested.

mod autoscaling;
mod helm;
mod objects;
mod pod;
mod pods;
mod released;
mod secure;
mod values;

use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use clap::Args;

use crate::chart::helm::Helm;
use crate::chart::objects::only;
use crate::chart::pods::Pods;
use crate::docker::Engine;
use crate::image;
use crate::programs::{Folder, Program};

#[derive(Args)]
pub(crate) struct ChartArgs {
    #[command(flatten)]
    program: Program,
    /// Do not run the pods, which requires Docker and root.
    #[arg(long)]
    no_containers: bool,
}

/// Renders the chart, runs it and checks the result.
///
/// # Errors
/// Fails if the chart does not render as expected, a pod does not run, or a container differs from the rendered pod.
pub(crate) fn run(args: &ChartArgs) -> Result<()> {
    let program = args.program.path()?;
    let helm = Helm::new()?;
    helm.lint()?;
    values::check(&helm, &program)?;
    released::check(&helm)?;
    autoscaling::check(&helm, &program)?;
    if args.no_containers {
        return Ok(());
    }
    let _engine = Engine::running()?;
    image::build(&program)?;
    let objects = Folder::new("chart")?;
    check_default_pods(&helm, &objects.0)?;
    check_single_pod(&helm, &objects.0)?;
    secure::check(&helm, &program, &objects.0)
}

fn check_default_pods(helm: &Helm, objects: &Path) -> Result<()> {
    let pods = Pods::start(only(&helm.render("")?, "StatefulSet")?, objects)?;
    let begun = Instant::now();
    pods.formed(pods.count())?;
    println!("{} pods ready with one leader after {:.1} s", pods.count(), begun.elapsed().as_secs_f64());
    pods.differences()?;
    println!("names, addresses, variables, user, rights and volumes match the rendered pods");
    pods.survive_a_deletion()?;
    println!("a deleted pod is recreated with its volume and keeps its member id");
    let more = helm.render(&format!("replicas: {}", pods.count() + 1))?;
    let pods = pods.grow(only(&more, "StatefulSet")?)?;
    println!("scaled up by one replica: {} voters", pods.count());
    pods.stop()?;
    println!("all pods exit with status 0 within their grace period");
    Ok(())
}

fn check_single_pod(helm: &Helm, objects: &Path) -> Result<()> {
    let pods = Pods::start(only(&helm.render("replicas: 1")?, "StatefulSet")?, objects)?;
    pods.formed(1)?;
    let pods = pods.grow(only(&helm.render("replicas: 3")?, "StatefulSet")?)?;
    println!("a single pod becomes ready, and grows to {} voters", pods.count());
    Ok(())
}
