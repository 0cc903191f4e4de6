package health

import (
	"context"
	"maps"
)

// Memory keeps the open direct alerts outside the store, so that the next process does not
// repeat them, and resolves them. Its methods may hang. The type alerter explains direct alerts.
type Memory interface {
	// Load decodes the last saved value into v, which it leaves unchanged if there is none.
	Load(v any) error
	Save(v any) error
}

// loadDirect takes over the direct alerts of the previous process.
func (m *Monitor) loadDirect(ctx context.Context) {
	if m.Memory == nil {
		return
	}
	l, err := m.runStep(ctx, "load the direct alerts", memoryTimeout, func(context.Context) (l Ledger, err error) {
		err = m.Memory.Load(&l)
		return l, err
	})
	if err != nil && ctx.Err() == nil {
		m.log.Warn("cannot read which alerts were sent without the store; they may repeat or stay unresolved", "err", err)
	}
	m.alerter.direct, m.remembered = l, l
	m.alerter.inheritAlerts(l)
}

// saveDirect saves the direct alerts that have been sent, if they have changed.
func (m *Monitor) saveDirect(ctx context.Context) {
	l := m.alerter.direct.filter(m.alerter.isSent)
	if m.Memory == nil || maps.Equal(l.Alerted, m.remembered.Alerted) {
		return
	}
	m.remembered = l
	_, err := m.runStep(context.WithoutCancel(ctx), "save the direct alerts", memoryTimeout, func(context.Context) (struct{}, error) {
		return struct{}{}, m.Memory.Save(l)
	})
	if err != nil {
		m.log.Warn("cannot record which alerts were sent without the store; a restart may repeat them or leave them unresolved", "err", err)
	}
}
