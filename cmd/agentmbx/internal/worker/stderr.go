package worker

import (
	"errors"
	"io"
	"os"
	"time"
)

// stderrPipe is the standard error of all commands. The worker copies it to the log, so that no
// write fails in a command when the terminal is closed or the log's disk is full. It is a real pipe,
// so that a background process which keeps it open does not delay a reply.
type stderrPipe struct {
	reader, writer *os.File
	copied         chan struct{}

	log     io.Writer
	status  *statusFile
	problem string // of the last write to log
}

func newStderrPipe(log io.Writer, status *statusFile) (p *stderrPipe, err error) {
	p = &stderrPipe{log: log, status: status, copied: make(chan struct{})}
	if p.reader, p.writer, err = os.Pipe(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.copied)
		_, _ = io.Copy(p, p.reader) // only close makes it fail
	}()
	return p, nil
}

// Write copies to the log. It reports a failure in the worker's status, because the log cannot.
func (p *stderrPipe) Write(data []byte) (int, error) {
	problem := ""
	if _, err := p.log.Write(data); err != nil {
		problem = err.Error()
	}
	if problem != p.problem {
		p.problem = problem
		p.status.update(func(s *Status) { s.LogProblem = problem })
	}
	return len(data), nil
}

// close copies the rest. It waits only briefly for background processes to close the pipe.
func (p *stderrPipe) close() error {
	err := p.writer.Close()
	select {
	case <-p.copied:
	case <-time.After(time.Second):
	}
	err = errors.Join(err, p.reader.Close())
	<-p.copied
	return err
}
