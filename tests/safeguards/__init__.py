"""Each test here fails without one refusal or check that protects data. CI runs all of them."""
