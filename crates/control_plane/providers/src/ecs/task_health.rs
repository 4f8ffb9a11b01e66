//! Selects the tasks that get traffic.

use std::collections::HashSet;

use super::Task;

/// Removes the tasks that get no traffic. Unless `healthy_only` is set, a group whose tasks are all
/// unhealthy keeps them: its health check may be what is broken.
pub(super) fn retain_serving_tasks(tasks: &mut Vec<Task>, healthy_only: bool) {
    tasks.retain(|task| {
        task.last_status == "RUNNING" && (task.health_status == "HEALTHY" || !healthy_only)
    });
    let preferred = tasks.iter().filter(|task| !task.is_avoided());
    let served_groups: HashSet<String> = preferred.map(|task| task.group.clone()).collect();
    tasks.retain(|task| !task.is_avoided() || !served_groups.contains(&task.group));
}

impl Task {
    /// By default, Traefik skips an unhealthy task only in the network mode `awsvpc`.
    fn is_avoided(&self) -> bool {
        let uses_awsvpc = self.containers.iter().any(|it| !it.network_interfaces.is_empty());
        uses_awsvpc && self.health_status == "UNHEALTHY"
    }
}
