package watch

// ResumeToken is exported for the tests, which are in an external package because storetest imports this one.
type ResumeToken = resumeToken
