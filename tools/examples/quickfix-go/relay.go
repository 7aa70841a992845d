// Relay connects a QuickFIX/Go session to stdin and stdout. It takes the path of a settings file
// with one session, and runs until stdin ends. The manual's page
// docs/internals/testing.md describes the lines.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/quickfixgo/quickfix"
)

type relay struct {
	// The session while it takes messages.
	session atomic.Pointer[quickfix.SessionID]
	// An acceptor stores messages for a resend while it is logged out.
	accepts bool
}

func (r *relay) send(line string) error {
	message := quickfix.NewMessage()
	for _, field := range strings.Split(line, "|") {
		name, value, _ := strings.Cut(field, "=")
		number, err := strconv.Atoi(name)
		if err != nil {
			return fmt.Errorf("the field %q has no tag", field)
		}
		if tag := quickfix.Tag(number); tag.IsHeader() {
			message.Header.SetString(tag, value)
		} else {
			message.Body.SetString(tag, value)
		}
	}
	if id := r.session.Load(); id != nil {
		return quickfix.SendToTarget(message, *id)
	}
	return nil
}

func (r *relay) OnCreate(quickfix.SessionID) {}

func (r *relay) OnLogon(id quickfix.SessionID) {
	r.session.Store(&id)
	fmt.Println("logon")
}

func (r *relay) OnLogout(quickfix.SessionID) {
	if !r.accepts {
		r.session.Store(nil)
	}
	fmt.Println("logout")
}

func (r *relay) FromApp(message *quickfix.Message, _ quickfix.SessionID) quickfix.MessageRejectError {
	show("in", message)
	return nil
}

func (r *relay) FromAdmin(message *quickfix.Message, _ quickfix.SessionID) quickfix.MessageRejectError {
	show("in", message)
	return nil
}

func (r *relay) ToApp(*quickfix.Message, quickfix.SessionID) error {
	return nil
}

func (r *relay) ToAdmin(message *quickfix.Message, _ quickfix.SessionID) {
	show("out", message)
}

func show(direction string, message *quickfix.Message) {
	fmt.Println(direction, strings.ReplaceAll(message.String(), "\x01", "|"))
}

func run(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	settings, err := quickfix.ParseSettings(file)
	if err != nil {
		return err
	}
	application := &relay{}
	for _, session := range settings.SessionSettings() {
		role, _ := session.Setting("ConnectionType")
		application.accepts = role == "acceptor"
	}
	var connector interface {
		Start() error
		Stop()
	}
	store, logs := quickfix.NewMemoryStoreFactory(), quickfix.NewNullLogFactory()
	if application.accepts {
		connector, err = quickfix.NewAcceptor(application, store, settings, logs)
	} else {
		connector, err = quickfix.NewInitiator(application, store, settings, logs)
	}
	if err != nil {
		return err
	}
	if err := connector.Start(); err != nil {
		return err
	}
	defer connector.Stop()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if err := application.send(lines.Text()); err != nil {
			return err
		}
	}
	return lines.Err()
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: relay SETTINGS")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}
