package graph

import (
	"reflect"
	"strings"
	"testing"
)

// A page token must not continue a different query. The test finds the fields by reflection, so a new filter fails
// it until queryFingerprint includes that filter.
func TestFingerprintCoversEveryQueryField(t *testing.T) {
	mayChangeBetweenPages := map[string]bool{
		"OmitProps": true,
		"PageSize":  true,
		"PageToken": true,
		"Skip":      true,
	}

	var query ListQuery
	empty := queryFingerprint(&query)

	var visit func(path string, v reflect.Value)
	visit = func(path string, v reflect.Value) {
		switch {
		case v.Kind() == reflect.Struct:
			for field, value := range v.Fields() {
				visit(strings.TrimPrefix(path+"."+field.Name, "."), value)
			}
			return
		case v.CanInt():
			v.SetInt(1)
		case v.CanUint():
			v.SetUint(1)
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.Kind() == reflect.String:
			v.SetString("a")
		case v.Kind() == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		default:
			t.Fatalf("%s: add a value of type %v to this test", path, v.Type())
		}
		defer v.SetZero()

		covered := queryFingerprint(&query) != empty
		if want := !mayChangeBetweenPages[path]; covered != want {
			t.Errorf("the fingerprint depends on %s: got %t, want %t; "+
				"hash a new filter in queryFingerprint if it is set", path, covered, want)
		}
	}
	visit("", reflect.ValueOf(&query).Elem())
}
