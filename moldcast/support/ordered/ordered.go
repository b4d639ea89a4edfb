// Package ordered runs tasks on several cores, and returns their results in the order
// of the tasks. So the output of a job does not depend on the number of cores.
package ordered

// tasksPerWorker keeps all cores busy while the oldest task is slow.
const tasksPerWorker = 4

// A Queue holds the tasks whose results were not taken yet. It belongs to one goroutine.
// It needs no Close: each task ends by itself, and results may be abandoned.
type Queue[T any] struct {
	// Workers is the number of cores to use. Below 2, each task runs in the call of
	// Next, and so on the thread and at the priority of the caller.
	Workers int

	tasks []task[T] // the oldest first
}

type task[T any] struct {
	run    func() T
	result chan T // nil unless the task runs on its own goroutine
}

// Len returns the number of results that were not taken.
func (q *Queue[T]) Len() int { return len(q.tasks) }

// Full reports whether more tasks would only cost memory. The caller then calls Next.
func (q *Queue[T]) Full() bool {
	if q.Workers < 2 {
		return q.Len() > 0
	}
	return q.Len() >= tasksPerWorker*q.Workers
}

// Go adds a task. It never waits.
func (q *Queue[T]) Go(run func() T) {
	t := task[T]{run: run}
	if q.Workers >= 2 {
		t.result = make(chan T, 1)
		go func() { t.result <- run() }()
	}
	q.tasks = append(q.tasks, t)
}

// Ready reports whether Next would return at once.
func (q *Queue[T]) Ready() bool { return q.Len() > 0 && len(q.tasks[0].result) > 0 }

// Next waits for the oldest task, and returns its result. Len must not be 0.
func (q *Queue[T]) Next() T {
	t := q.tasks[0]
	q.tasks[0] = task[T]{}
	q.tasks = q.tasks[1:]
	if t.result == nil {
		return t.run()
	}
	return <-t.result
}
