// A null validatorUrl keeps Swagger UI from contacting its online validator.
SwaggerUIBundle({ url: "/openapi.json", dom_id: "#api", validatorUrl: null, deepLinking: true, defaultModelsExpandDepth: 0 });
