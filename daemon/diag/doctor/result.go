package doctor

import (
	"fmt"

	"nodenet/api"
)

func ok(name, format string, args ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckOK, Detail: fmt.Sprintf(format, args...)}
}

func warn(name, fix, format string, args ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckWarn, Fix: fix, Detail: fmt.Sprintf(format, args...)}
}

func fail(name, fix, format string, args ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckFail, Fix: fix, Detail: fmt.Sprintf(format, args...)}
}

func skip(name, format string, args ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckSkip, Detail: fmt.Sprintf(format, args...)}
}
