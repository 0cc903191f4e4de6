package screens

import (
	"context"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newConfig(filter string) kit.Screen { return kit.NewList(configSpec(filter != ""), filter) }

// configSpec lists the settings that the operator has set or, with all, the defaults too.
func configSpec(all bool) kit.ListSpec[workflow.Setting] {
	caption, next := "the settings that are set; secrets are masked", "all settings"
	if all {
		caption, next = "all settings; secrets are masked", "only those set"
	}
	return kit.ListSpec[workflow.Setting]{
		Title: "Config", Caption: caption, Empty: "every setting has its default", WrapLast: true,
		Columns: []widget.Column{{Title: "SETTING"}, {Title: "VALUE", IsText: true}, {Title: "SOURCE", IsText: true, Min: 12}},
		ID:      func(s workflow.Setting) string { return s.Variable },
		Row: func(_ kit.Env, s workflow.Setting) widget.Row {
			return widget.Row{Faint: !s.IsSet(), Alarm: len(s.Overrides) > 0, Cells: []string{s.Key, s.Value, s.SourceText()}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[workflow.Setting] {
			return kit.OnePage(func(ctx context.Context) ([]workflow.Setting, error) {
				list, err := workflow.Settings(ctx, e.Service, admin.Action{Actor: e.Actor})
				return slices.DeleteFunc(list, func(s workflow.Setting) bool { return !all && !s.IsSet() }), err
			})
		},
		// A read is costly and is written to the relay's output, so it is repeated only once a minute.
		Version: func(ctx context.Context, e kit.Env) (string, error) {
			st, err := e.Service.Status(ctx)
			return display.Time(st.StartedAt) + display.Time(e.Now.Truncate(time.Minute)), err
		},
		Open:    newSetting,
		Actions: []kit.Action[workflow.Setting]{kit.Copy(func(s workflow.Setting) string { return s.Value })},
		Views: []kit.View[workflow.Setting]{{Key: widget.Bind(next, keyState.Keys()...),
			Spec: func(kit.Env) kit.ListSpec[workflow.Setting] { return configSpec(!all) }}},
	}
}

func newSetting(s workflow.Setting) kit.Screen {
	change := "restart the relay"
	if s.Reloadable {
		change = "run agentmbx relay config reload; a changed variable requires a restart"
	}
	return kit.NewDetail(kit.DetailSpec[workflow.Setting]{Title: s.Key, Initial: &s, Lines: func(e kit.Env, _ kit.Detail[workflow.Setting]) []string {
		return e.DrawFacts(describe.Facts{fact("setting", s.Key), fact("variable", s.Variable), fact("value", s.Value),
			alarmIf(len(s.Overrides) > 0, "source", s.SourceText()), fact("after a change", change)})
	}})
}
