package outbox

// Completed is a Future whose result is already available.
type Completed struct{ Value any }

func (Completed) Done() <-chan struct{} {
	done := make(chan struct{})
	close(done)
	return done
}

func (a Completed) Result() (any, error) { return a.Value, nil }
