package worker

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// stderrPipe is the standard error of all commands. The worker copies it to the log, so that no
// write fails in a command when the terminal is closed or the log's disk is full. It is a real pipe,
// so that a background process which keeps it open does not delay a reply.
type stderrPipe struct {
	reader, writer *os.File
	standby        *standby // nil if it could not be started

	// Closing reader would not interrupt a read, because the standby needs it in blocking mode.
	// A second pipe ends the copying instead.
	stopReader, stopWriter *os.File
	copied                 chan error

	log     io.Writer
	status  *statusFile
	problem string // of the last write to log
}

func (w *Worker) newStderrPipe() (p *stderrPipe, err error) {
	p = &stderrPipe{log: w.Stderr, status: w.status, copied: make(chan error, 1)}
	if p.reader, p.writer, err = os.Pipe(); err != nil {
		return nil, err
	}
	if p.stopReader, p.stopWriter, err = os.Pipe(); err != nil {
		return nil, errors.Join(err, p.reader.Close(), p.writer.Close())
	}
	if p.standby, err = startStandby(p.reader, w.StderrFile, w.death); err != nil {
		w.Log.Warn("a background process that must outlast this worker has to redirect its standard error", "err", err)
	}
	go func() { p.copied <- p.copyToLog() }()
	return p, nil
}

var errHasWriters = errors.New("a background process still has the pipe open")

// copyToLog copies until the pipe has no writers. Once stopWriter is closed, it returns errHasWriters
// instead of waiting for any.
func (p *stderrPipe) copyToLog() error {
	const pipeCapacity = 64 << 10
	buffer := make([]byte, pipeCapacity)
	files := []unix.PollFd{{Fd: int32(p.stopReader.Fd()), Events: unix.POLLIN}, {Fd: int32(p.reader.Fd()), Events: unix.POLLIN}}
	stop, pipe := &files[0], &files[1]
	for {
		_, err := unix.Poll(files, -1)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err == nil && pipe.Revents != 0 {
			err = p.copyOnce(buffer)
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("read the commands' standard error: %w", err)
		case stop.Revents != 0 && pipe.Revents&unix.POLLHUP == 0:
			return errHasWriters
		}
	}
}

// copyOnce copies one read. It reports a failed write in the worker's status, because the log cannot.
func (p *stderrPipe) copyOnce(buffer []byte) error {
	n, err := p.reader.Read(buffer)
	if err != nil {
		return err
	}
	problem := ""
	if _, err := p.log.Write(buffer[:n]); err != nil {
		problem = err.Error()
	}
	if problem != p.problem {
		p.problem = problem
		p.status.update(func(s *Status) { s.LogProblem = problem })
	}
	return nil
}

// close copies what has been written, and leaves the output of any background processes to the standby.
func (p *stderrPipe) close() error {
	errs := []error{p.writer.Close(), p.stopWriter.Close()}
	if err := <-p.copied; errors.Is(err, errHasWriters) {
		errs = append(errs, p.standby.takeOver())
	} else {
		errs = append(errs, err, p.standby.stop())
	}
	return errors.Join(append(errs, p.reader.Close(), p.stopReader.Close())...)
}
