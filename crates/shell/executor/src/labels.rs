//! The labels of task containers. They have Docker's names, so that its tools find our tasks.

use types::Labels;
use types::naming::container_labels;
pub use types::naming::{
    LABEL_NODE_ID, LABEL_SERVICE_ID, LABEL_SERVICE_NAME, LABEL_TASK, LABEL_TASK_ID, LABEL_TASK_NAME,
};

use crate::task_run::TaskRun;

/// Labels of a task's container on this node.
pub fn task_labels(run: &TaskRun) -> Labels {
    container_labels(&run.task, run.node.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task_run::NodeFacts;
    use crate::testing;

    #[test]
    fn system_labels_override_task_labels_which_override_spec_labels() {
        let mut task = testing::task("web", |spec| {
            spec.labels.insert("a".into(), "spec".into());
            spec.labels.insert("b".into(), "spec".into());
            spec.labels.insert(LABEL_TASK_ID.into(), "forged".into());
        });
        let own = types::Annotations {
            labels: [("b".to_owned(), "task".to_owned())].into(),
            ..types::Annotations::default()
        };
        task.annotations = Some(Box::new(own));
        let run = TaskRun::new(task.into(), NodeFacts::default());
        let labels = task_labels(&run);
        assert_eq!(labels["a"], "spec");
        assert_eq!(labels["b"], "task");
        assert_eq!(labels[LABEL_TASK_ID], run.id().to_string());
        assert_eq!(labels[LABEL_SERVICE_NAME], "web");
        assert_eq!(labels[LABEL_TASK_NAME], format!("web.1.{}", run.id()));
    }
}
