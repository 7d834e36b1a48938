kind: Task
ÿ