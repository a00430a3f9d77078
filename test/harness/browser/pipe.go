package browser

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"
)

// pipe carries JSON messages that end with a zero byte. Chromium reads descriptor 3 and writes to 4.
type pipe struct {
	to, from *os.File
	answers  *bufio.Reader
	last     int // ID of a call
}

// newPipe returns the test's ends, and the browser's.
func newPipe() (*pipe, []*os.File, error) {
	in, to, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	from, out, err := os.Pipe()
	if err != nil {
		closeAll(in, to)
		return nil, nil, err
	}
	return &pipe{to: to, from: from, answers: bufio.NewReader(from)}, []*os.File{in, out}, nil
}

func (p *pipe) close() { closeAll(p.to, p.from) }

func closeAll(files ...*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}

// call sends a request and waits for its answer. Events are skipped.
func (p *pipe) call(session, method string, params Params, result any) error {
	p.last++
	request, err := json.Marshal(struct {
		ID      int    `json:"id"`
		Session string `json:"sessionId,omitempty"`
		Method  string `json:"method"`
		Params  Params `json:"params,omitempty"`
	}{p.last, session, method, params})
	if err == nil {
		end := time.Now().Add(patience)
		err = errors.Join(p.to.SetDeadline(end), p.from.SetDeadline(end))
	}
	if err == nil {
		_, err = p.to.Write(append(request, 0))
	}
	if err == nil {
		err = p.await(result)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	return nil
}

func (p *pipe) await(result any) error {
	for {
		message, err := p.answers.ReadBytes(0)
		if err != nil {
			return err
		}
		var answer struct {
			ID     int
			Result json.RawMessage
			Error  *struct{ Message string }
		}
		switch err := json.Unmarshal(message[:len(message)-1], &answer); {
		case err != nil:
			return err
		case answer.ID != p.last:
		case answer.Error != nil:
			return errors.New(answer.Error.Message)
		case result == nil:
			return nil
		default:
			return json.Unmarshal(answer.Result, result)
		}
	}
}
