package goldentest

import (
	"reflect"
	"testing"
)

// CheckAllSet fails the test if a struct, or one that is nested in it, has a field with the zero value. It keeps the
// sample of a golden file complete: a new field needs a value, which then changes the file if the field is encoded.
func CheckAllSet(t testing.TB, sample any) {
	t.Helper()

	v := reflect.ValueOf(sample)
	for _, path := range zeroFields(v, v.Type().String()) {
		t.Errorf("the sample of a golden file has no value for %s; an encoding that gains a field needs a new "+
			"version (docs/development.md#change-a-format)", path)
	}
}

func zeroFields(v reflect.Value, path string) (paths []string) {
	if v.Kind() != reflect.Struct {
		if v.IsZero() {
			return []string{path}
		}
		return nil
	}

	for field, value := range v.Fields() {
		paths = append(paths, zeroFields(value, path+"."+field.Name)...)
	}
	return paths
}
